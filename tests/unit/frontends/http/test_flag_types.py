"""The warnings about flags whose type is not what their writer meant."""

import json

import pytest

from gossip.input.flag_types import MistypedFlags
from gossip.observability.ignored_input import IgnoredInput
from tests.support.fakes import text_of
from tests.unit.frontends.http.api import Api, seeds_in

PROBLEM = "the flag 'a' is the string False, not a boolean; write false"
QUOTED_NUMBER = (
    "the flag 'a' is a number, despite its quotes; for a number, remove them; for text, write it like " + r'"\"1.10\""'
)


def checked(flags):
    flags.log_new()
    return flags.problems()


@pytest.mark.parametrize(
    ("value", "word", "meant"),
    [(b"False", "False", "false"), (b"OFF\r\n", "OFF", "off"), ("True\r\n".encode("utf-16"), "True", "true")],
)
def test_boolean_in_another_case_stays_a_string_and_its_writer_is_warned(value, word, meant):
    api = Api()
    flags = MistypedFlags(api.store)
    response = api.put("/map/flags/a", value)
    problem = f"the flag 'a' is the string {word}, not a boolean; write {meant}"
    assert (response.status, dict(response.headers)["Warning"]) == (201, f'299 - "{problem}"')
    assert flags.problems() == [problem]
    assert json.loads(text_of(api.post("/ofrep/v1/evaluate/flags/a", b"{}")))["value"] == word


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
        api.store.put(b"flags/a", b"False")
        assert checked(flags) == [PROBLEM]
        flags.log_new()
        repair(api)
        assert flags.problems() == []
    assert [(record.message, record.problem) for record in caplog.records] == [("flag has the wrong type", PROBLEM)] * 2


def test_ten_flags_are_named_at_a_time():
    api = Api()
    flags = MistypedFlags(api.store)
    api.post("/map", {f"flags/{number}": {"value": "On"} for number in range(12)})
    named = checked(flags)
    for problem in named:
        api.put("/map/flags/" + problem.split("'")[1], b"on")
    assert (len(named), len(checked(flags))) == (10, 2)


@pytest.mark.parametrize(
    ("written", "problems"),
    [
        ('"1.10"', [QUOTED_NUMBER]),
        ('"20"', [QUOTED_NUMBER]),
        ('"False"', [PROBLEM]),
        ('{"value": "False"}', [PROBLEM]),
        *((right, []) for right in ("1.10", r'"\"1.10\""', '"1.10.0"', '"007"', '"1e999"', '"true"', '"off"')),
        ('{"value": "20"}', []),  # an entry's value needs its quotes
    ],
)
def test_seed_file_names_its_mistyped_flags(tmp_path, written, problems):
    ignored = IgnoredInput()
    seeds_in(tmp_path, f'{{"flags/a": {written}, "other": {written}}}'.encode(), ignored)
    assert ignored.recent() == [f"SEED_FILE: {problem}" for problem in problems]
