"""The warning about initial values that differ between the map and SEED_FILE."""

import pytest

from gossip.store.maintenance.seeds import Seeds
from tests.unit.frontends.http.api import Api


def seeded(values):
    api = Api()
    api.store.seed({key.encode(): (value.encode(), b"") for key, value in values.items()})
    return api


def started(in_map, in_file, path="/seeds/flags.json"):
    api = seeded(in_map)
    seeds = Seeds(api.store, [*seeded(in_file).store.items()], path)
    seeds.add_missing()
    seeds.check()
    return api, seeds


def test_changed_keys_are_logged_once_and_named_until_they_are_written(caplog):
    old = {"flags/a": "off", "b": "1", "c": "1", "same": "1"}
    api, seeds = started(old, old | {"flags/a": "on", "b": "2", "c": "3", "added": "1"})
    assert "for 'b', 'c', 'flags/a'; " in seeds.warning
    logged = [("initial values differ from SEED_FILE", seeds.warning)]
    api.delete("/map/b")
    api.post("/add?k=c&n=1")
    seeds.check()
    assert seeds.warning == (
        "SEED_FILE differs from the map for 'flags/a'; the map keeps its values until all pods are lost; "
        "after each change of the file, run `python gossipcar.py import /seeds/flags.json`, "
        "which also replaces what clients have written to its keys"
    )
    api.put("/map/flags/a", b"off")
    seeds.check()
    assert seeds.warning == ""
    assert [(record.message, record.problem) for record in caplog.records] == logged


def test_initial_value_that_arrives_later_is_named():
    # Nodes that start apart, such as in a partition, agree on either value.
    nodes = [started({}, {"a": value}) for value in ("on", "off")]
    for (api, seeds), (other, _) in zip(nodes, nodes[::-1], strict=True):
        api.store.merge(other.store.items())
        seeds.check()
    assert sorted("'a'" in seeds.warning for _, seeds in nodes) == [False, True]


@pytest.mark.parametrize(("path", "argument"), [("/my flags.json", "'/my flags.json'"), ("-a.json", "/-a.json")])
def test_command_suits_a_shell_and_shows_no_secret(monkeypatch, path, argument):
    monkeypatch.chdir("/")
    _, seeds = started({"a\x1b": "old"}, {"a\x1b": "s3cret"}, path)
    assert f" import {argument}`" in seeds.warning
    assert "s3cret" not in seeds.warning
    assert seeds.warning.isprintable()


def test_large_file_is_named_in_part_and_compared_less_often(monkeypatch):
    monkeypatch.setattr("gossip.store.maintenance.seeds._KEYS_PER_SECOND", 20)
    keys = [f"{number:02}" for number in range(25)]
    api, seeds = started(dict.fromkeys(keys, "old"), dict.fromkeys(keys, "new"))
    api.put("/map/00")
    for names in ("'19' and 5 more", "'20' and 4 more"):
        seeds.check()
        assert names in seeds.warning
