import pytest

from gossip.frontends.http.formats.url import all_values, parse_path_key, parse_query
from tests.support.fakes import refusal_of

KEYS = [
    (b"", []),
    (b"&", []),
    (b"k=a", [b"a"]),
    (b"k=a&k=b&k=a", [b"a", b"b", b"a"]),
    (b"x=1&k=a&kk=2&K=3&", [b"a"]),
    (b"k=a=b", [b"a=b"]),
    (b"k=a;k=b", [b"a;k=b"]),
    (b"k=a+b", [b"a b"]),
    (b"k=a%2Bb", [b"a+b"]),
    (b"k=%41%2f%26", [b"A/&"]),
    (b"k=%25", [b"%"]),
    (b"k=%2541", [b"%41"]),
    (b"%6b=a", [b"a"]),
    (b"k=%C3%A9", ["é".encode()]),
    ("k=é".encode(), ["é".encode()]),
    (b"k=\xc3%a9", ["é".encode()]),
    (b"x=%zz&k=a", [b"a"]),
]


@pytest.mark.parametrize(("query", "keys"), KEYS)
def test_keys_are_decoded(query: bytes, keys: list[bytes]) -> None:
    assert list(parse_query(query).keys) == keys


INVALID_KEYS = [
    (b"k", "a key is empty"),
    (b"k=", "a key is empty"),
    (b"k=a&k=", "a key is empty"),
    (b"k=%", "a key has a %"),
    (b"k=a%4", "a key has a %"),
    (b"k=%zz", "a key has a %"),
    (b"k=%+1", "a key has a %"),
    (b"k=%ff", "a key is not valid UTF-8"),
    (b"k=\xff", "a key is not valid UTF-8"),
    (b"k=%C3", "a key is not valid UTF-8"),
    (b"k=%ED%A0%80", "a key is not valid UTF-8"),
    (b"k=%00", "a key must not begin with U+0000"),
    (b"k=" + b"a" * 65_536, "a key is too long (limit 65535 bytes)"),
]


@pytest.mark.parametrize(("query", "message"), INVALID_KEYS)
def test_invalid_key_is_refused(query: bytes, message: str) -> None:
    status, text = refusal_of(lambda: parse_query(query))
    assert status == 422
    assert text.startswith(message)


def test_last_value_counts_for_other_parameters() -> None:
    assert parse_query(b"ttl=1&k=a&ttl=2.5&wait=all&with+space=%C3%A9&&=x&flag&bad=%ff").parameters == {
        "ttl": "2.5",
        "wait": "all",
        "with space": "é",
        "flag": "",
        "bad": "\ufffd",
    }


PATHS = [
    (b"a", b"a"),
    (b"a/b//c", b"a/b//c"),
    (b"a+b", b"a+b"),
    (b"a%20b%2F", b"a b/"),
    (b"caf%C3%A9", "café".encode()),
]


@pytest.mark.parametrize(("path", "key"), PATHS)
def test_key_in_a_path_is_decoded(path: bytes, key: bytes) -> None:
    assert parse_path_key(path) == key


def test_all_values_of_a_repeated_parameter_are_returned() -> None:
    assert all_values(b"prefix=a&k=b&pre%66ix=%C3%A9&prefix=", "prefix") == ("a", "é", "")
