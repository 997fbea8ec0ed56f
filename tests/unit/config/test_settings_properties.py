"""Any text is read as a setting or refused with a sentence, and a number has the same value in each of its forms."""

from typing import Any

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.config.settings import SETTINGS, SettingError, load_settings

NAMES = st.sampled_from([setting.name for setting in SETTINGS])
PIECES = [
    "0",
    "1",
    "64",
    ".",
    ",",
    "e+",
    "s",
    "m",
    "Mi",
    "B",
    "a",
    "http://",
    ":",
    "[",
    "]",
    "::",
    "#",
    " ",
    "\n",
    '"',
    ";",
    "/",
]


def value_of(name: str, text: str) -> Any:
    return getattr(load_settings({}, {name: text}), name.lower())


def as_helm_prints(number: int) -> str:
    """Go prints numbers from a million on with an exponent."""
    digits = str(number).rstrip("0")
    fraction = f".{digits[1:]}" if digits[1:] else ""
    return f"{digits[0]}{fraction}e+{len(str(number)) - 1:02}" if number >= 10**6 else str(number)


@given(st.integers(10, 3_600_000))
@example(35)
def test_time_has_the_same_value_in_each_unit(milliseconds: int) -> None:
    seconds, rest = divmod(milliseconds, 1000)
    minutes, remaining = divmod(seconds, 60)
    for text in (
        f"{milliseconds}ms",
        f"{seconds}s{rest}ms",
        f"{minutes}m {remaining}.{rest:03}s",
        f"{seconds}.{rest:03}",
    ):
        assert value_of("GOSSIP_INTERVAL", text) == milliseconds / 1000


@given(st.integers(2, 1024), st.sampled_from([("Ki", 2**10), ("Mi", 2**20), ("Gi", 2**30), ("k", 10**3), ("M", 10**6)]))
def test_size_has_the_same_value_with_and_without_unit(number: int, unit: tuple[str, int]) -> None:
    size = number * unit[1]
    for text in (str(size), as_helm_prints(size), f"{number}{unit[0]}", f"{number} {unit[0]}B"):
        assert value_of("MAX_STORE_BYTES", text) == size


@given(NAMES, st.text() | st.lists(st.sampled_from(PIECES), max_size=8).map("".join))
def test_any_text_is_read_or_refused(name: str, text: str) -> None:
    try:
        settings = load_settings({}, {name: text})
    except SettingError:
        return
    (shown,) = (str(values[name]) for values in settings.by_source().values() if name in values)
    assert value_of(name, shown) == getattr(settings, name.lower()), "the log shows a form that has the same value"


@given(
    st.lists(st.sampled_from(["db1:", "cache/", ":1:views.", "{größe}"]), min_size=1),
    st.sampled_from([",", " , ", ",\r\n", "\n", '", "', ",\u00a0"]),
)
def test_cache_prefixes_have_the_same_value_in_each_order_and_spacing(prefixes: list[str], separator: str) -> None:
    assert value_of("CACHE_PREFIXES", separator.join(prefixes)) == tuple(sorted({*prefixes}))
