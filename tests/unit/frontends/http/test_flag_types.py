"""The boolean words, and the warnings about flags whose type is not what their writer meant."""

import json

import pytest

from gossip.input.flag_types import MistypedFlags
from gossip.observability.ignored_input import IgnoredInput
from tests.support.fakes import text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, seeds_in

PROBLEM = Like("the flag 'a' is now empty, not a boolean; ...")
QUOTED_NUMBER = (
    "the flag 'a' is a number, despite its quotes; for a number, remove them; for text, write it like " + r'"\"1.10\""'
)


def checked(flags):
    flags.log_new()
    return flags.problems()


@pytest.mark.parametrize(
    ("value", "flag"),
    [
        *((word, False) for word in (b"false", b"False", b"FALSE", b"off", b"OFF\r\n", b" oFf ")),
        *((word, True) for word in (b"on", b"On", b"TRUE", "True\r\n".encode("utf-16"))),
        (b'"OFF"', "OFF"),
        (b"Office", "Office"),
        (b"NO", "NO"),
        (b"Null", "Null"),
        (b"false # until the audit", "false # until the audit"),
    ],
)
def test_boolean_words_count_in_any_letter_case(value, flag):
    api = Api()
    response = api.put("/map/flags/a", value)
    assert (response.status, "Warning" in dict(response.headers), api.status.warnings()) == (201, False, [])
    (of_all,) = json.loads(text_of(api.post("/ofrep/v1/evaluate/flags", b"{}")))["flags"]
    assert json.loads(text_of(api.post("/ofrep/v1/evaluate/flags/a", b"{}"))) == of_all
    assert repr(of_all["value"]) == repr(flag)


@pytest.mark.parametrize("value", [b"false", b"off\n", b'"OFF"', b"NO", b"Office", b"1.10", b"", b"\xff\xfe\0"])
def test_right_flag_and_other_key_get_no_warning(value):
    api = Api()
    flags = MistypedFlags(api.store)
    for response in (api.put("/map/flags/a", value), api.put("/map/flagship", b"False")):
        assert "Warning" not in dict(response.headers)
    assert checked(flags) == []


@pytest.mark.parametrize(
    "repair", [lambda api: api.put("/map/flags/a", b"off"), lambda api: api.delete("/map/flags/a")]
)
def test_flag_of_any_writer_is_logged_once_and_named_until_it_is_repaired(caplog, repair):
    api = Api()
    flags = MistypedFlags(api.store)
    for _ in range(2):
        assert checked(flags) == []
        api.store.put(b"flags/a", b"True")
        api.store.put(b"flags/a", b"")
        assert checked(flags) == [PROBLEM]
        flags.log_new()
        repair(api)
        assert flags.problems() == []
    assert [(record.message, record.problem) for record in caplog.records] == [("flag has the wrong type", PROBLEM)] * 2


def test_ten_flags_are_named_at_a_time():
    api = Api()
    flags = MistypedFlags(api.store)
    for value in ("On", ""):
        api.post("/map", {f"flags/{number}": {"value": value} for number in range(12)})
    named = checked(flags)
    for problem in named:
        api.put("/map/flags/" + problem.split("'")[1], b"on")
    assert (len(named), len(checked(flags))) == (10, 2)


@pytest.mark.parametrize(
    ("written", "problems"),
    [
        ('"1.10"', [QUOTED_NUMBER]),
        ('"20"', [QUOTED_NUMBER]),
        ('"False"', []),
        *((right, []) for right in ("1.10", r'"\"1.10\""', '"1.10.0"', '"007"', '"1e999"', '"true"', '"off"')),
        ('{"value": "20"}', []),  # an entry's value needs its quotes
    ],
)
def test_seed_file_names_its_mistyped_flags(tmp_path, written, problems):
    ignored = IgnoredInput()
    seeds_in(tmp_path, f'{{"flags/a": {written}, "other": {written}}}'.encode(), ignored)
    assert ignored.recent() == [f"SEED_FILE: {problem}" for problem in problems]
