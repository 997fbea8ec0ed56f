"""The warning about keys that differ between the map and SEED_FILE as it is now."""

import json
import os

import pytest

from gossip.clock import MICROS
from gossip.config.settings import load_settings
from gossip.seeds.drift import SeedDrift
from gossip.seeds.key_names import KeyNames
from gossip.seeds.mounted import Content, MountedFile
from tests.support.fakes import exchange_between, make_store
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api


class Mount:
    """A node's map, and its seed file."""

    def __init__(self, path, in_map, in_file):
        self.api, self._path = Api(node_id=0xA1), path
        self.api.store.seed({key.encode(): (value.encode(), b"") for key, value in in_map.items()})
        settings = load_settings({}, {"SEED_FILE": str(path)})
        self.file = MountedFile(self.api.store, settings, Content({}, 0))
        self.drift = SeedDrift(self.api.store, settings, self.file, KeyNames(self.api.store, {0xA1: "shop-1"}.get))
        self.change(json.dumps(in_file))

    def change(self, text):
        """Replaces the file as Kubernetes does, a second later."""
        with open(f"{self._path}.new", "w") as file:
            file.write(text)
        os.replace(f"{self._path}.new", self._path)
        self.wait(1)

    def wait(self, seconds):
        self.api.wall.now += seconds * MICROS
        self.drift.check()
        self.api.wall.now += 1


def test_changed_file_is_named_after_an_import_with_writer_and_time(tmp_path, caplog):
    mount = Mount(tmp_path / "flags.json", {"beta": "on", "limit": "20"}, {"beta": "on", "limit": 20})
    mount.api.put("/map/beta", b"on")
    mount.wait(1)
    assert (mount.drift.warning, mount.drift.note) == ("", "")
    mount.change('{"beta": "off", "limit": 30, "new": 1}')
    assert mount.drift.warning == (
        Like(
            "SEED_FILE differs ... 'beta' (written by 'shop-1' at 2023-11-14T22:13:21Z), "
            "'limit' (from another version ... 'new' (no value); ... flags.md#initial-values"
        )
    )
    mount.wait(1)
    assert [record.problem for record in caplog.records] == [mount.drift.warning]
    assert mount.api.values() == {b"beta": b"on", b"limit": b"20"}
    mount.change('{"beta": "on", "limit": 20}')
    assert mount.drift.warning == ""


def test_write_is_a_note_until_a_changed_file_would_have_arrived(tmp_path, caplog):
    mount = Mount(tmp_path / "flags.json", {"a": "1", "b": "1"}, {"a": 1, "b": 1})
    mount.api.put("/map/a", b"2")
    mount.api.delete("/map/b")
    mount.wait(119)
    assert "'a' (written by 'shop-1' at 2023-11-14T22:13:21Z), 'b' (no value); " in mount.drift.note
    assert (mount.drift.warning, caplog.records) == ("", [])
    mount.wait(2)
    assert (mount.drift.note, "for 'a' (written by" in mount.drift.warning) == ("", True)


def test_writer_whose_pod_is_unknown_is_named_by_its_id(tmp_path):
    mount, other = Mount(tmp_path / "flags.json", {}, {}), Api(node_id=0xB2)
    other.put("/map/a", b"2")
    mount.api.store.merge(other.store.items())
    mount.change('{"a": 1}')
    assert "'a' (written by the node 00000000000000b2 at " in mount.drift.warning


def test_pod_that_never_had_a_flag_in_its_file_names_it_until_it_is_deleted(tmp_path, caplog):
    mount = Mount(tmp_path / "flags.json", {"flags/a": "1", "flags/new": "on", "session": "ann"}, {"flags/a": 1})
    mount.api.put("/map/flags/expired?ttl=1", b"on")
    mount.wait(200)
    assert mount.drift.extra_flags_note == (Like("... SEED_FILE lacks: 'flags/new' (from another version ..."))
    assert (mount.drift.warning, caplog.records) == ("", [])
    mount.api.delete("/map/flags/new")
    mount.wait(1)
    assert mount.drift.extra_flags_note == ""


def test_rollback_gives_only_notes_while_the_mount_has_the_bad_file(tmp_path):
    good = {"flags/dark": "on", "flags/limit": "30"}
    mount = Mount(tmp_path / "flags.json", good, good)
    mount.change('{"flags/limit": 99}')
    for key, value in good.items():
        mount.api.put(f"/map/{key}", value.encode())
    mount.wait(1)
    assert mount.drift.warning == ""
    assert mount.drift.note.startswith("recent writes differ from SEED_FILE: 'flags/limit' (written by")
    assert mount.drift.extra_flags_note.endswith("lacks: 'flags/dark' (written by 'shop-1' at 2023-11-14T22:13:22Z)")


@pytest.mark.parametrize("deleter", ["this node", "a node whose file lacks the flag"])
def test_flag_that_was_added_later_and_deleted_stays_absent_at_a_late_rollout(tmp_path, deleter):
    mount = Mount(tmp_path / "flags.json", {}, {})
    mount.change('{"flags/new": "on"}')
    api = mount.api if deleter == "this node" else Api(node_id=2)
    api.put("/map/flags/new", b"on")
    api.delete("/map/flags/new")
    mount.api.store.merge([*api.store.items()])
    mount.wait(36 * 3600)
    mount.api.store.remove_expired()
    started = make_store(3, wall=mount.api.wall)
    started.seed({b"flags/new": (b"on", b"")})
    exchange_between(started, mount.api.store)
    assert (started.get(b"flags/new"), mount.api.get("/map/flags/new").status) == (None, 404)


def test_changed_file_that_is_too_large_is_not_compared(tmp_path):
    mount = Mount(tmp_path / "flags.json", {"a": "1", "flags/b": "1"}, {"a": 1})
    mount.change('{"a": 2, "flags/b": 1}' + " " * 2**21)
    mount.api.put("/map/a", b"2")
    mount.wait(200)
    assert (mount.drift.warning, "too large to compare" in mount.drift.note) == ("", True)
    assert mount.drift.extra_flags_note == ""


def test_file_that_has_become_unusable_is_named(tmp_path):
    mount = Mount(tmp_path / "flags.json", {"a": "1"}, {"a": 1})
    mount.change("a: 1")
    assert "not valid JSON" in mount.file.error
    mount.change('{"a": 1, "expired": {"value": "", "expiry": 1600000000000000}}')
    assert (mount.file.error, mount.drift.warning) == ("", "")


def test_warning_is_printable_and_shows_no_secret(tmp_path):
    warning = Mount(tmp_path / "flags.json", {"a\x1b": "old"}, {"a\x1b": "s3cret"}).drift.warning
    assert r"'a\x1b'" in warning
    assert ("s3cret" in warning, warning.isprintable()) == (False, True)


def test_large_file_is_named_in_part_and_compared_less_often(monkeypatch, tmp_path):
    monkeypatch.setattr("gossip.seeds.drift._KEYS_PER_SECOND", 20)
    keys = [f"{number:02}" for number in range(25)]
    mount = Mount(tmp_path / "flags.json", {}, dict.fromkeys(keys, "new"))
    mount.api.put("/map/00", b"new")
    for names in ("'19' (no value) and 5 more", "'20' (no value) and 4 more"):
        mount.wait(1)
        assert names in mount.drift.warning
