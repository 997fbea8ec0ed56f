"""Numbers as nobody expects them, wherever users write one: each has a result, or a sentence that names what is wrong.

The tests for clients are in `tests/unit/client`.
"""

import json
import math
from urllib.parse import quote

import pytest
from hypothesis import assume, example, given
from hypothesis import strategies as st

from gossip.config.settings import SETTINGS, Setting, SettingError, load_settings
from gossip.net.http.response import StreamResponse
from tests.unit.frontends.http.api import Api, outcome

NUMBERS = st.sampled_from([
    "0", "5", "-1", "+5", "5.", ".5", ".", "1.5.5", "1 0", "1_0", "1,000", "0x10", "\uff15", "\u0665", "\u00b2", "",
    "9" * 400, "-" + "9" * 400, "9" * 5000, "0" * 5000 + "5", "1." + "9" * 5000, "1" + "0" * 400,
    "nan", "NaN", "inf", "-inf", "Infinity", "1e5", "1e+05", "1e+99", "1e308", "1e999", "1e-999", "1e" + "9" * 400,
]) | st.floats().map(str) | st.integers().map(str)  # fmt: skip
UNITS = st.sampled_from(["", "", "s", "ms", " s", "h", "d", "k", "Ki", "Mi", "  Mi", "GiB", "T", "%", "s" * 5000])

PARAMETERS = [
    ("ttl", "PUT", "/map?k=a&ttl="),
    ("timeout", "PUT", "/map?k=a&wait=1&timeout="),
    ("wait", "PUT", "/map?k=a&wait="),
    ("n", "POST", "/add?k=c&n="),
    ("ttl", "POST", "/add?k=c&ttl="),
    ("ttl", "POST", "/renew?k=a&ttl="),
    ("max", "POST", "/limit?k=a&per=60&max="),
    ("per", "POST", "/limit?k=a&max=5&per="),
    ("cost", "POST", "/limit?k=a&max=5&per=60&cost="),
    ("limit", "GET", "/keys?limit="),
    ("limit", "DELETE", "/keys?prefix=none&limit="),
    ("timeout", "GET", "/watch?timeout="),
]


@pytest.mark.parametrize("setting", SETTINGS, ids=lambda setting: setting.name)
@given(NUMBERS, UNITS)
@example("9" * 400, "Mi")
@example("9" * 400, "h")
def test_setting_is_read_or_refused_in_one_line(setting: Setting, number: str, unit: str) -> None:
    text = number + unit
    value, error = read(setting.field, {}, {setting.name: text})
    assert error == "" or error.startswith((f"{setting.name}=", "TOMBSTONE_TTL=", "MAX_VALUE_BYTES="))
    assert not isinstance(value, float) or math.isfinite(value)
    value, error = read(setting.field, {setting.field: text}, {})
    assert error == "" or error.startswith((f"{setting.flag} ", "TOMBSTONE_TTL=", "MAX_VALUE_BYTES="))


def read(field: str, flags: dict[str, str], environ: dict[str, str]) -> tuple[object, str]:
    """Returns the value of a setting, or the sentence of the error."""
    try:
        return getattr(load_settings(flags, environ), field), ""
    except SettingError as error:
        sentence = str(error)
    assume("give each a port of its own" not in sentence)  # a valid number, but another setting's default
    assert " is not allowed: give " in sentence
    assert "\n" not in sentence
    return None, sentence


@pytest.mark.parametrize(("name", "method", "target"), PARAMETERS)
@given(NUMBERS)
def test_parameter_is_read_or_refused_by_its_name(name: str, method: str, target: str, number: str) -> None:
    api = Api()
    api.put("/map?k=a")
    try:
        status, text = outcome(api.request(method, target + quote(number), b"v" if method == "PUT" else None))
    except StreamResponse:
        return
    assert status in (200, 202, 204) or (status == 422 and text.startswith(f"{name} must be "))


@given(NUMBERS)
def test_ttl_in_json_is_read_or_refused(number: str) -> None:
    status, text = outcome(Api().post("/map", b'{"a": {"value": "1", "ttl": %b}}' % number.encode()))
    assert status == 200 or (status == 422 and text.startswith(("ttl must be ", "this is not valid JSON in UTF-8: ")))
    assert "sys." not in text


@given(NUMBERS)
def test_flag_with_any_number_has_a_value(number: str) -> None:
    api = Api()
    api.put("/map?k=flags/a", number.encode())
    status, text = outcome(api.post("/ofrep/v1/evaluate/flags/a"))
    assert status == 200
    assert str(json.loads(text)["value"]) == number or float(number) == json.loads(text)["value"]
