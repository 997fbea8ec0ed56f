"""`import` applies seed files, and refuses each file that is no seed file and no export."""

import gzip
import json
import lzma
import re

import pytest

from gossip.client import Client
from tests.support.commands import run_command
from tests.support.messages import Like
from tests.support.nodes import RunningNode

HEADER, RECORD = '{"format": "gossipcar-export", "version": 1}\n', '{"key": "a", "value": "1"}\n'
END = '{"end": true, "keys": 1}\n'
EXPORT = HEADER + RECORD + END
SEEDS = r"""{
  "key": "Köln", "Version": 3.10, "VERSION": [3.9, 3.10], "format": true, "object": "{\"value\": \"a\"}",
  "entry": {"key": "entry", "Value": "<p>", "contentType": "text/html", "expiry": 2500000000000000},
  "binary": {"base64": "/wA="}, "expired": {"value": "", "expiry": 1700000000000000}
}"""


@pytest.fixture(autouse=True)
def _empty_map_and_folder(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    client.delete(*client.keys())


@pytest.fixture
def import_file(node, tmp_path):
    def run(content, *options, url=node.url):
        (tmp_path / "FILE").write_bytes(content.encode() if isinstance(content, str) else content)
        return run_command(url, "import", "FILE", *options)

    return run


def values(client):
    return {key: entry.value for key, entry in client.entries()}


def test_seed_file_gives_the_map_that_a_node_starts_with(node, client, import_file, tmp_path):
    (tmp_path / "seeds.json").write_bytes(SEEDS.encode())
    with RunningNode("--seed-file=seeds.json") as seeded:
        expected = run_command(seeded.url, "export")
    report = 0, b"imported 7 keys; 1 had expired\n", ""
    for text in (SEEDS, SEEDS.replace("\n", ""), f"\n{SEEDS}\n".replace("\n", "\r\n")):
        for content in map(text.encode, ("utf-8", "utf-8-sig", "utf-16")):
            client.delete(*client.keys())
            assert import_file(content) == report
            assert run_command(node.url, "export") == expected
    assert run_command(node.url, "import", stdin=SEEDS.encode("utf-16")) == report
    assert client.get("VERSION") == b"[3.9, 3.10]"


def test_seed_file_replaces_written_values_unless_they_are_skipped(client, import_file):
    client.put_many({"written": "old", "other": "old"})
    content = '{"written": "new", "added": "new"}'
    assert import_file(content, "--skip-existing") == (0, b"imported 1 key; 1 existed or had been deleted\n", "")
    assert import_file(content) == (0, b"imported 2 keys\n", "")
    assert values(client) == {"added": b"new", "other": b"old", "written": b"new"}


def test_seed_file_may_have_no_keys_many_keys_and_the_largest_value(client, import_file):
    assert import_file("{}") == (0, b"imported 0 keys\n", "")
    content = {**dict.fromkeys(range(1001), 1), "large": "\1" * 2**20}
    assert import_file(json.dumps(content)) == (0, b"imported 1,002 keys\n", "")
    assert client.get("large") == b"\1" * 2**20


def test_problems_of_a_seed_file_are_named(import_file):
    warning = Like("gossipcar: warning: FILE: the key 'a' is repeated, ...")
    assert import_file('{"a": 1, "a": 2}') == (0, b"imported 1 key\n", warning)


def test_seed_file_has_the_limits_of_the_node(import_file):
    with RunningNode("--max-store-bytes=1024", "--max-value-bytes=600") as small, Client(small.url, 10) as client:
        for content, error in [
            (json.dumps({"a": 1, "b": "x" * 601}), "'b' is too long: 601 bytes (limit 600)"),
            ("{" + " " * 2**21 + "}", "it has over 1051648 bytes (the limit follows MAX_STORE_BYTES)"),
            (json.dumps(dict.fromkeys("ab", "x" * 600)), "FILE: the "),  # a batch's line number would mislead
        ]:
            status, _, printed = import_file(content, url=small.url)
            assert (status, error in printed, values(client)) == (4, True, {}), printed


OBJECTS = [json.loads(line) for line in EXPORT.splitlines()]
OTHER_FILES = {
    "xz": lzma.compress(EXPORT.encode()),
    "seed file in gzip": gzip.compress(b"{}"),
    "export in UTF-32": EXPORT.encode("utf-32"),
    "export as an array": json.dumps(OBJECTS),
    "indented export": "\n".join(json.dumps(each, indent=2) for each in OBJECTS),
    "indented header": json.dumps(OBJECTS[0], indent=2),
    "part of a header": HEADER[:40],
    "end line": END,
    "record": RECORD,
    "records": RECORD * 2,
    "record of etcd": '{"key": "YQ==", "create_revision": 2, "value": "MQ=="}',
    "Consul": '[{"key": "flags/a", "flags": 0, "value": "MQ=="}]',
    "flagd": '{"flags": {"a": {"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "on"}}}',
    "environments": '{"flags/a": {"prod": false, "dev": true}}',
    "RDB": b"REDIS0010\xfa\tredis-ver",
    "AOF": "*2\r\n$6\r\nSELECT\r\n",
    "YAML": "flags/a: 1",
    "env": "flags/a=1",
    "error of kubectl": "error: pod not found",
    "escape sequence": "\x1b[2Jtext",
}


@pytest.mark.parametrize("kind", OTHER_FILES)
def test_other_file_changes_nothing_and_gets_the_forms_that_import_takes(client, import_file, kind):
    client.put("flags/a", "kept")
    for options in ((), ("--prune=flags/",)):
        status, _, error = import_file(OTHER_FILES[kind], *options)
        assert (status, "import takes" in error, error.rstrip().isprintable()) == (4, True, True), error
        assert values(client) == {"flags/a": b"kept"}


def test_forms_that_the_error_for_a_nested_file_shows_are_imported(client, import_file):
    status, _, advice = import_file('{\n  "flags": {"a": {"state": "ENABLED"}}\n}')
    flat, text = re.search(r"such as (.*), and .* string: (.*); import takes", advice).groups()
    assert [status, import_file(flat)[0], import_file(f'{{"d": {text}}}')[0]] == [4, 0, 0]
    assert values(client) == {"d": b'{"a": 1}', "flags/a": b"off", "flags/b": b"true", "flags/c": b"20"}


@pytest.mark.parametrize("indent", [None, 2])
def test_export_that_is_cut_off_is_no_seed_file(client, import_file, indent):
    export = "\n".join(json.dumps(json.loads(line), indent=indent) for line in EXPORT.splitlines())
    sizes = [match.end() for match in re.finditer("[{},\n]", export[:-1])]
    assert {import_file(export[:size])[0] for size in sizes} == {4}
    assert values(client).keys() <= {"a"}
