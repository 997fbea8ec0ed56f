"""The flat form of SEED_FILE, and the errors for other files."""

import json
import random

import pytest

from gossip.config.settings import SettingError, load_settings
from gossip.observability.ignored_input import IgnoredInput
from gossip.seeds.reader import load_seed_file
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome, seeds_in

FORM = 'JSON such as {"flags/a": "off", "flags/b": true, "flags/c": 20}'


@pytest.mark.parametrize(
    ("written", "stored", "flag"),
    [
        ('"off"', "off", False),
        ('"blue"', "blue", "blue"),
        ('""', "", ""),
        ("true", "true", True),
        ("0", "0", 0),
        ("0.0", "0.0", 0.0),
        ("3.10", "3.10", 3.1),
        ("1e3", "1e3", 1000.0),
        ("[3.9,3.10]", "[3.9, 3.10]", [3.9, 3.1]),
        ('[[1E3], {"ö":0.50, "b":{}}]', '[[1E3], {"ö": 0.50, "b": {}}]', [[1000.0], {"ö": 0.5, "b": {}}]),
        ('[1,0.5,"3.10",true,null,[ ]]', '[1, 0.5, "3.10", true, null, []]', [1, 0.5, "3.10", True, None, []]),
        ("null", "null", None),
        ('["Köln",\r\n {"a": 0.5}]', '["Köln", {"a": 0.5}]', ["Köln", {"a": 0.5}]),
        (r'"{\"a\": 1}"', '{"a": 1}', {"a": 1}),
        ('{"Value": "on"}', "on", True),
        ('{"base64": "MjA="}', "20", 20),
    ],
)
def test_value_is_stored_as_text_and_works_as_a_flag(tmp_path, written, stored, flag):
    seeds = seeds_in(tmp_path, f'{{"flags/a": {written}}}'.encode())
    assert seeds == {b"flags/a": stored.encode()}
    api = Api()
    api.store.seed({key: (value, b"") for key, value in seeds.items()})
    status, answer = outcome(api.post("/ofrep/v1/evaluate/flags/a", b"{}"))
    assert (status, repr(json.loads(answer).get("value"))) == (200, repr(flag))


def test_key_may_be_named_key(tmp_path):
    assert seeds_in(tmp_path, b'{"key": "a", "ttl": 5}') == {b"key": b"a", b"ttl": b"5"}
    assert seeds_in(tmp_path, b'{"key": {"value": "a"}, "value": {"value": "b"}}') == {b"key": b"a", b"value": b"b"}


def test_repeated_key_has_its_last_value_and_is_named(tmp_path):
    ignored = IgnoredInput()
    assert seeds_in(tmp_path, b'{"a": 1, "b": {"value": "2"}, "a": 3}', ignored) == {b"a": b"3", b"b": b"2"}
    assert ignored.recent() == [Like("SEED_FILE: the key 'a' is repeated, ...")]


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"flags/a off\n", f"line 1 column 1 (char 0); write {FORM}"),
        (b"", f"it is empty; write {FORM}"),
        (b'["a"]', f"it is no JSON object; write {FORM}"),
        (b'{"flags": {"a": true}}', f'without "value"; write {FORM}'),
        (b'{"a": NaN}', "'a' has a number that is not finite"),
        (b'{"a": [1e999]}', "'a' has a number that is not finite"),
        (rb'{"a": ["\ud800"]}', "'a' has an unpaired surrogate"),
    ],
)
def test_error_shows_the_right_form(tmp_path, content, reason):
    with pytest.raises(SettingError) as refused:
        seeds_in(tmp_path, content)
    assert reason in str(refused.value)


def test_error_for_a_folder_asks_for_a_file(tmp_path):
    with pytest.raises(SettingError) as refused:
        load_seed_file(load_settings({}, {"SEED_FILE": str(tmp_path)}))
    assert str(refused.value) == Like(f"... it is a folder; ... {FORM}; ... SEED_PREFIX ... --seed-prefix)")


@pytest.mark.parametrize("typed", ["flags/", " flags/ ", '"flags/"', "flags/\r", "flags/,"])
def test_prefix_goes_before_each_key(tmp_path, typed):
    (tmp_path / "file").write_text('{"a": "20", "b/c": {"value": "1"}}')
    file = load_seed_file(load_settings({}, {"SEED_FILE": str(tmp_path / "file"), "SEED_PREFIX": typed}))
    assert [*file.items] == [b"flags/a", b"flags/b/c"]
    assert [problem.partition(";")[0] for problem in file.problems] == [Like("the flag 'a' ... despite its quotes")]


@pytest.mark.parametrize(("typed", "advice"), [("a/,b/", "give only one prefix"), ("flags/*", "so write flags/")])
def test_prefix_is_no_list_and_no_pattern(typed, advice):
    with pytest.raises(SettingError, match=advice):
        load_settings({}, {"SEED_PREFIX": typed})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_any_file_keeps_its_values_and_damage_gives_one_line(tmp_path, encoding):
    rng = random.Random(encoding)
    for _ in range(15):
        text = "".join(rng.choices('a"\\\n{[: ö\U0001f697', k=rng.randrange(9)))
        others = [None, True, rng.randint(-(10**30), 10**30), rng.random() * 10 ** rng.randint(-30, 30), [text, {}]]
        values = {"flat": text, "entry": {"value": text}, "other": rng.choice(others)}
        content = json.dumps(values, indent=rng.choice([None, 2]), ensure_ascii=rng.random() < 0.5)
        content = bytearray(content.replace("\n", rng.choice(["\n", "\r\n"])).encode(encoding))
        seeds = seeds_in(tmp_path, content)
        assert seeds[b"flat"] == seeds[b"entry"] == text.encode()
        assert json.loads(seeds[b"other"]) == values["other"]
        at, message = rng.randrange(len(content)), ""
        content[at : at + rng.randrange(3)] = rng.choices(b'{}[]",:\n\xff0e', k=rng.randrange(3))
        try:
            seeds_in(tmp_path, content)
        except SettingError as error:
            message = str(error)
        assert message.isprintable()
