"""SEED_FILE as a folder with one file for each key."""

import builtins
import json
import os
import random

import pytest

from gossip.clock import MICROS
from gossip.config.settings import SettingError, load_settings
from gossip.seeds.reader import load_seed_file
from gossip.store.table import StoreLimits
from tests.support.config_map import mount_config_map
from tests.support.fakes import text_of
from tests.unit.frontends.http.api import Api

FLAGS = {"newCart": b"true", "courier": b"bike\n", "retries": b"3"}


def load(folder, **environ):
    items, problems = load_seed_file(load_settings({}, {"SEED_FILE": str(folder), "SEED_PREFIX": "flags/"} | environ))
    return {key.decode(): item.value for key, item in items.items()}, problems


def write_files(folder, files):
    for name, content in files.items():
        (folder / name).write_bytes(content)


class Node:
    def __init__(self, folder):
        limits = StoreLimits(value_bytes=2**20)
        self.api = Api(limits=limits, seed_file=str(folder), seed_prefix="flags/", managed_prefixes=("flags/",))

    def flags(self):
        """Returns the flags over OFREP, a second later."""
        self.api.wall.now += MICROS
        self.api.clock.now += 1
        self.api.node.seeds.managed.follow()
        answer = json.loads(text_of(self.api.post("/ofrep/v1/evaluate/flags", b"{}")))
        return {flag["key"]: flag["value"] for flag in answer["flags"]}

    @property
    def warnings(self):
        return self.api.node.seeds.warnings()


def test_json_file_and_folder_with_the_prefix_are_the_same_version_as_whole_keys(tmp_path):
    mount_config_map(tmp_path / "folder", FLAGS)
    (tmp_path / "file").write_text('{"newCart": true, "courier": "bike", "retries": 3}')
    (tmp_path / "whole").write_text('{"flags/newCart": true, "flags/courier": "bike", "flags/retries": 3}')
    apis = [Api(seed_file=str(tmp_path / "whole"), managed_prefixes=("flags/",))]
    for name in ("folder", "file"):
        node = Node(tmp_path / name)
        assert (node.flags(), node.api.status.warnings()) == ({"newCart": True, "courier": "bike", "retries": 3}, [])
        apis.append(node.api)
    assert len({api.status.public_stats()["seedDigest"] for api in apis}) == 1


def test_flags_follow_a_config_map_down_to_its_last_key(tmp_path):
    mount_config_map(tmp_path, FLAGS)
    node = Node(tmp_path)
    for files, flags in (({"newCart": b"false", "x": b"0.5"}, {"newCart": False, "x": 0.5}), ({}, {})):
        mount_config_map(tmp_path, files)
        assert (node.flags(), node.warnings) == (flags, [])


def test_flags_follow_a_plain_folder(tmp_path):
    write_files(tmp_path, FLAGS)
    node = Node(tmp_path)
    (tmp_path / "retries").write_text("10")
    assert node.flags() == {"newCart": True, "courier": "bike", "retries": 10}
    (tmp_path / "courier").unlink()
    assert node.flags() == {"newCart": True, "retries": 10}


@pytest.mark.parametrize(
    ("content", "value"),
    [
        *((text, b"on") for text in (b"on", b"on\n", b"on\r\n", b"\xef\xbb\xbfon\r\n", "on\r\n".encode("utf-16"))),
        *((text, text) for text in (b"", b" a ", b"a\nb\n", b"a\n\n", b"\xff\n", b"\x00\n", b"\xff\xfe\x00\x00")),
        (b"\n", b""),
    ],
)
def test_value_of_one_line_loses_its_line_break_and_others_stay(tmp_path, content, value):
    mount_config_map(tmp_path, {"a": content})
    assert load(tmp_path) == ({"flags/a": value}, [])


def test_hidden_files_are_no_keys_and_a_subfolder_is_named(tmp_path):
    write_files(
        tmp_path, {".hidden": b"1", "a~": b"1", "a": b"False\n", "theme.json": b'{"a": 1}', "deploy.env": b"prod"}
    )
    (tmp_path / "old").mkdir()
    assert load(tmp_path) == (
        {"flags/a": b"False", "flags/theme.json": b'{"a": 1}', "flags/deploy.env": b"prod"},
        ["'old' is no file, and is ignored; move it out of the folder"],
    )


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        ({"flags.json": b'{"other": true}'}, "it is the folder of 'flags.json', which would be a single key; name "),
        ({"flags.json": b'{"other": true}', "README.md": b"# Flags"}, "it is the folder of 'flags.json'"),
        ({"shop.yaml": b"other: true\n"}, "it is the folder of 'shop.yaml'"),
        ({"shop.json": b'{"newCart": true}', "LOG_LEVEL": b"info"}, "'shop.json' looks like the seed file itself"),
        ({".env": b"newCart=true\n"}, "it is a folder with no file that could be a key"),
        ({"a": bytes(2**20 + 1)}, "the value of 'a' is too long"),
        (dict.fromkeys("abc", bytes(2**20)), "has over 2 MiB"),
    ],
    ids=range(7),
)
def test_unusable_folder_deletes_no_flag(tmp_path, files, cause):
    mount_config_map(tmp_path, FLAGS)
    node = Node(tmp_path)
    mount_config_map(tmp_path, files)
    assert node.flags() == {"newCart": True, "courier": "bike", "retries": 3}
    assert ([cause in warning for warning in node.warnings], node.api.node.seeds.managed.is_unapplied) == ([True], True)


@pytest.mark.parametrize(
    ("prepare", "cause"),
    [
        (lambda _: None, "it is a folder with no file that could be a key"),
        (lambda folder: mount_config_map(folder / "flags", FLAGS), "it is a folder with no file that could be a key"),
        (lambda folder: (folder / "a").symlink_to("b"), "No such file or directory"),
        (lambda folder: write_files(folder, dict.fromkeys("ab", bytes(600_000))), r"1200002 bytes \(limit 1051648, "),
    ],
    ids=["empty", "parent of the mount", "dangling link", "too large together"],
)
def test_node_does_not_start_with_an_unusable_folder(tmp_path, prepare, cause):
    prepare(tmp_path)
    with pytest.raises(SettingError, match=cause):
        load(tmp_path, MAX_STORE_BYTES="1024")


@pytest.mark.parametrize("step", range(12))
def test_update_at_any_step_of_the_read_gives_one_whole_version(tmp_path, monkeypatch, step):
    first, second = {"a": b"1", "b": b"1", "c": b"1"}, {"b": b"2", "c": b"2", "d": b"2"}
    mount_config_map(tmp_path, first)
    calls = iter(range(100))

    def updating(function):
        def call(*arguments, **options):
            if next(calls, None) == step:
                monkeypatch.undo()
                mount_config_map(tmp_path, second)
            return function(*arguments, **options)

        return call

    settings = load_settings({}, {"SEED_FILE": str(tmp_path), "SEED_PREFIX": "/"})
    for module, name in ((os, "scandir"), (os, "stat"), (builtins, "open")):
        monkeypatch.setattr(module, name, updating(getattr(module, name)))
    items, _ = load_seed_file(settings)
    monkeypatch.undo()
    assert {key.decode()[1:]: item.value for key, item in items.items()} in (first, second)


def test_any_names_and_binary_values_are_kept(tmp_path):
    rng = random.Random(1)
    names = ("".join(rng.choices("ab-_.09", k=rng.randint(0, 9))) for _ in range(50))
    files = {f"k{name}k": b"\0" + rng.randbytes(rng.randrange(20)) for name in names}
    mount_config_map(tmp_path, files)
    assert load(tmp_path) == ({f"flags/{name}": value for name, value in files.items()}, [])
