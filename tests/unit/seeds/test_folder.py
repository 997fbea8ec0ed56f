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
EMPTY = "the folder has no file that could be a key; check the path, and that the ConfigMap exists"


def load(folder, **environ):
    file = load_seed_file(load_settings({}, {"SEED_FILE": str(folder), "SEED_PREFIX": "flags/"} | environ))
    return {key.decode(): item.value for key, item in file.items.items()}, file.problems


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
    for files, flags in (
        ({"newCart": b"false", "theme.json": b'{"a": 1}'}, {"newCart": False, "theme.json": {"a": 1}}),
        ({"theme.json": b'{"a": 2}'}, {"theme.json": {"a": 2}}),
    ):
        mount_config_map(tmp_path, files)
        assert (node.flags(), node.warnings) == (flags, [])


@pytest.mark.parametrize("name", ["theme.json", "compiler-flags.json"])
def test_node_starts_with_a_folder_whose_only_key_is_a_document(tmp_path, name):
    mount_config_map(tmp_path, {name: b'{"a": 1}'})
    node = Node(tmp_path)
    assert (node.flags(), node.api.status.warnings()) == ({name: {"a": 1}}, [])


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


@pytest.mark.parametrize(
    ("text", "flag"),
    [
        *((text, False) for text in ('"false"', "'Off'", "false # until the audit", '"OFF" # a "b"', " off\t#\r\n")),
        ("True # a # b", True),
        ("20 # per minute", 20),
        ("-0.50 #half", -0.5),
        ('"1.10"', "1.10"),
        ('"20"', "20"),
        *((text, text) for text in ("#ff0000", "https://a.example/#off", "on sale now", "on#1", "5#6", "007 # agent")),
        *((text, text) for text in ("Order #5", "\"on'", "1e999 # a", "off # a\non\n", "on sale # now")),
    ],
)
def test_quotes_and_comments_of_an_env_file_do_not_make_a_flag_a_string(tmp_path, text, flag):
    mount_config_map(tmp_path, {"a": text.encode()})
    node = Node(tmp_path)
    assert (repr(node.flags()), node.api.status.warnings()) == (repr({"a": flag}), [])


def test_keys_that_are_no_flags_keep_their_quotes_and_comments(tmp_path):
    mount_config_map(tmp_path, {"a": b'"false"', "b": b"5 # five"})
    assert load(tmp_path, SEED_PREFIX="config/") == ({"config/a": b'"false"', "config/b": b"5 # five"}, [])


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
        ({"flags.json": b'{"other": true}'}, "'flags.json' seems to be a whole file of keys; name that file in "),
        ({"flags.json": b"{}", "README.md": b"# Flags"}, "'flags.json' seems to be a whole file"),
        ({"shop.yaml": b"other: true\n"}, "'shop.yaml' seems to be a whole file"),
        ({"flags.env": b"\xef\xbb\xbfnewCart=true\n"}, "with --from-env-file in place of --from-file"),
        ({"flags.txt": b"a=1\nnewCart=true\n", "LOG_LEVEL": b"info"}, "'flags.txt' seems to be a whole file"),
        ({"flags": '{"flags/retries": 1}'.encode("utf-16")}, "'flags' seems to be a whole file"),
        ({"LOG_LEVEL": b"info", "TRIES": b"retries"}, "'flags/retries'); to replace them on purpose"),
        ({".env": b"newCart=true\n"}, EMPTY),
        ({}, EMPTY),
        ({"a": bytes(2**20 + 1)}, "the value of 'a' is too long"),
        (dict.fromkeys("abc", bytes(2**20)), "has over 2 MiB"),
    ],
    ids=range(11),
)
def test_unusable_folder_deletes_no_flag(tmp_path, files, cause):
    mount_config_map(tmp_path, FLAGS)
    node = Node(tmp_path)
    mount_config_map(tmp_path, files)
    assert node.flags() == {"newCart": True, "courier": "bike", "retries": 3}
    assert ([cause in warning for warning in node.warnings], node.api.node.seeds.is_unapplied) == ([True], True)


def test_refusal_of_a_folder_advises_no_empty_object(tmp_path):
    mount_config_map(tmp_path, FLAGS)
    node = Node(tmp_path)
    mount_config_map(tmp_path, {"flags.json": b"{}"})
    assert len(node.flags()) == 3
    assert node.warnings[0].endswith("`gossipcar delete --prefix flags/`")


@pytest.mark.parametrize(
    ("prepare", "cause"),
    [
        (lambda folder: (folder / "a").symlink_to("b"), "No such file or directory"),
        (lambda folder: write_files(folder, dict.fromkeys("ab", bytes(600_000))), r"1200002 bytes \(limit 1051648, "),
    ],
    ids=["dangling link", "too large together"],
)
def test_node_does_not_start_with_an_unusable_folder(tmp_path, prepare, cause):
    prepare(tmp_path)
    with pytest.raises(SettingError, match=cause):
        load(tmp_path, MAX_STORE_BYTES="1024")


@pytest.mark.parametrize(
    "prepare",
    [lambda _: None, lambda folder: mount_config_map(folder, {}), lambda folder: mount_config_map(folder / "a", FLAGS)],
    ids=["empty", "missing optional ConfigMap", "parent of the mount"],
)
def test_node_starts_with_an_empty_folder_and_names_it(tmp_path, prepare):
    prepare(tmp_path)
    node = Node(tmp_path)
    assert node.flags() == {}
    assert f"SEED_FILE: {EMPTY}" in [each.text for each in node.api.status.warnings()]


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
    items = load_seed_file(settings).items
    monkeypatch.undo()
    assert {key.decode()[1:]: item.value for key, item in items.items()} in (first, second)


def test_any_names_and_binary_values_are_kept(tmp_path):
    rng = random.Random(1)
    names = ("".join(rng.choices("ab-_.09", k=rng.randint(0, 9))) for _ in range(50))
    files = {f"k{name}k": b"\0" + rng.randbytes(rng.randrange(20)) for name in names}
    mount_config_map(tmp_path, files)
    assert load(tmp_path) == ({f"flags/{name}": value for name, value in files.items()}, [])
