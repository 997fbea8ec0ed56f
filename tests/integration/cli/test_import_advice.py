"""`import` applies seed files, and its advice for each other file leads to an import."""

import gzip
import json
import re
import shutil
import subprocess

import pytest
import redis

from gossip.client import Client
from tests.support.commands import run_command
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program, server_process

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
        for content in (*map(text.encode, ("utf-8", "utf-8-sig", "utf-16")), gzip.compress(text.encode())):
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
    content = {"like tar": "m" * 243 + "ustard", **dict.fromkeys(range(1001), 1), "large": "\1" * 2**20}
    assert import_file(json.dumps(content)) == (0, b"imported 1,003 keys\n", "")
    assert client.get("large") == b"\1" * 2**20


def test_problems_of_a_seed_file_are_named(import_file):
    warning = "gossipcar: warning: FILE: the key 'a' is repeated, and only its last value counts; remove the others\n"
    assert import_file('{"a": 1, "a": 2}') == (0, b"imported 1 key\n", warning)


def test_seed_file_has_the_limits_of_the_node(import_file):
    with RunningNode("--max-store-bytes=1024", "--max-value-bytes=600") as small, Client(small.url, 10) as client:
        for content, error in [
            (json.dumps({"a": 1, "b": "x" * 601}), "the value of 'b' is too long: 601 bytes (limit 600)"),
            ("{" + " " * 2**21 + "}", "it has over 1051648 bytes (the limit follows MAX_STORE_BYTES)"),
            (json.dumps(dict.fromkeys("ab", "x" * 600)), "FILE: the "),  # a batch's line number would mislead
        ]:
            status, _, printed = import_file(content, url=small.url)
            assert (status, error in printed, values(client)) == (4, True, {}), printed


def shell(command, given):
    program(command.split()[0])
    return subprocess.run(command, shell=True, input=given, capture_output=True, check=True).stdout


def follow(advice, content):
    """Returns the file that a user has after doing what the error says."""
    if command := re.search("pipe (?:it through|the output of) `(.*?)`", advice):
        return shell(command[1], content)
    edits = {
        "gzip data within another file; unpack it": gzip.decompress,
        "remove the comma before the closing bracket": lambda text: text.replace(b",}", b"}"),
        "cannot have a ttl; remove it": lambda text: text.replace(b', "ttl": 5', b""),
        'use only its "entries"': lambda text: json.dumps(json.loads(text)["entries"]).encode(),
        "import one export at a time": lambda text: text[: len(text) // 2],
        "correct this line": lambda text: text.replace(b'"keys": 2', b'"keys": 1'),
        "export again": lambda _: EXPORT.encode(),
        "name a file that `export` wrote": lambda _: EXPORT.encode(),
        "write JSON such as": lambda _: b'{"a": 1}',
    }
    return next(edit for words, edit in edits.items() if words in advice)(content)


@pytest.mark.parametrize(
    ("content", "command", "steps"),
    [
        *((EXPORT, command, 1) for command in ("bzip2", "xz", "zstd", "lz4", "gzip | gzip", "jq .", "jq -s .")),
        (EXPORT, "tar -cz map", 1),
        (EXPORT, "cat map.zip", 1),
        (EXPORT, "jq -Ssc .", 1),
        (EXPORT, "head -c 40", 1),
        (EXPORT, "tail -n 1", 1),
        (EXPORT, "jq . | head -n 4", 2),
        (EXPORT, "cat map map", 1),
        (EXPORT, "sed 3s/1/2/", 1),
        (RECORD, "cat", 1),
        (RECORD, "jq .", 1),
        (RECORD, "jq -s .", 1),
        ('[\n\t{\n\t\t"key": "a",\n\t\t"flags": 0,\n\t\t"value": "MQ=="\n\t}\n]\n', "cat", 1),
        ('[{"LockIndex":0,"Key":"a","Flags":0,"Value":"MQ==","CreateIndex":7,"ModifyIndex":7}]', "cat", 1),
        ('{"a": 1}', "xz", 1),
        ('{"a": 1,}', "cat", 1),
        ('{"a": {"value": "1", "ttl": 5}}', "cat", 1),
        ('{"keys": ["a"], "next": null, "entries": {"a": {"value": "1", "stamp": 5}}}', "jq .", 1),
        ('[{"name": "a", "enabled": true}]', "cat", 1),
        ("a: 1", "cat", 1),
        ("", "cat", 1),
    ],
)
def test_advice_leads_to_an_import(client, import_file, tmp_path, content, command, steps):
    (tmp_path / "map").write_text(content)
    shutil.make_archive("map", "zip", base_dir="map")
    content = shell(command, content.encode())
    for _ in range(steps):
        status, _, advice = import_file(content)
        assert status == 4
        content = follow(advice, content)
    assert import_file(content)[:2] == (0, b"imported 1 key\n")
    assert values(client) == {"a": b"1"}


def test_export_of_consul_gives_decoded_values_that_are_never_evicted(node, client, import_file):
    records = [("flags/", ""), ("flags/beta", "b2Zm"), ("logo", "/wA=")]
    content = json.dumps([{"key": key, "flags": 0, "value": value} for key, value in records]).encode()
    assert "Consul" in (advice := import_file(content)[2])
    assert import_file(follow(advice, content))[:2] == (0, b"imported 3 keys\n")
    assert values(client) == {"flags/": b"", "flags/beta": b"off", "logo": b"\xff\0"}
    assert node.stats()["cacheEntries"] == "0"


@pytest.mark.parametrize("form", ["%s", "[%s]", "[\n%s]"])
def test_no_advice_turns_the_records_of_another_program_into_an_export(import_file, form):
    advice = import_file(form % '{"key": "YQ==", "create_revision": 2, "value": "MQ=="}')[2]
    assert ("decode its values" in advice, "gossipcar-export" in advice, "jq" in advice) == (True, False, False)


def test_forms_that_the_error_for_a_nested_file_shows_are_imported(client, import_file):
    status, _, advice = import_file('{\n  "flags": {"a": {"state": "ENABLED"}}\n}')
    flat, text = re.search(r"write JSON such as (.*), and an object as a string: (.*) \(nothing", advice).groups()
    assert [status, import_file(flat)[0], import_file(f'{{"d": {text}}}')[0]] == [4, 0, 0]
    assert values(client) == {"d": b'{"a": 1}', "flags/a": b"off", "flags/b": b"true", "flags/c": b"20"}


@pytest.mark.parametrize(("append_only", "patterns"), [("no", ["dump.rdb"]), ("yes", ["*/*.aof", "*/*.manifest"])])
def test_files_of_redis_are_imported_through_a_server(node, client, import_file, tmp_path, append_only, patterns):
    (port,) = free_ports(1)
    server = [program("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--appendonly", append_only]
    with server_process(server, port), redis.Redis("127.0.0.1", port) as source:
        source.set("a", "1")
        source.save()
    for pattern in patterns:
        advice = import_file(next(tmp_path.glob(pattern)).read_bytes())[2]
        assert "start a Redis server with this file, and run `import redis://HOST:PORT`" in advice
    with server_process(server, port), redis.Redis("127.0.0.1", port) as source:
        wait_until(lambda: not source.info()["loading"])
        assert run_command(node.url, "import", f"redis://127.0.0.1:{port}")[:2] == (0, b"imported 1 key\n")
    assert values(client) == {"a": b"1"}


@pytest.mark.parametrize("indent", [None, 2])
def test_export_that_is_cut_off_is_no_seed_file(client, import_file, indent):
    export = "\n".join(json.dumps(json.loads(line), indent=indent) for line in EXPORT.splitlines())
    sizes = [match.end() for match in re.finditer("[{},\n]", export[:-1])]
    assert {import_file(export[:size])[0] for size in sizes} == {4}
    assert values(client).keys() <= {"a"}
