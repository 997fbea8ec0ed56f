"""Each line of `/stats` has one `=`, and the client and the command line still get each value."""

import json

import requests

from gossip.client import Client
from gossip.client.results import parse_stats
from gossip.parsing.stats_lines import format_stats
from tests.support.commands import run_command
from tests.support.nodes import RunningNode, wait_until


def split_at_each_equals_sign(text):
    return dict(line.split("=") for line in text.splitlines())


def test_no_value_breaks_a_parser_that_splits_at_each_equals_sign(tmp_path):
    path = tmp_path / "env=prod\\u003d.json"
    path.write_text('{"a=b/c": 1}')
    with RunningNode(f"--seed-file={path}", "--managed-prefixes=a=b/", "--cache-prefixes=v=2:") as node:
        path.write_text("a=1")
        wait_until(lambda: "cannot be used" in node.stats()["warnings"])
        raw = split_at_each_equals_sign(requests.get(f"{node.url}/stats", timeout=10).text)
        printed = split_at_each_equals_sign(run_command(node.url, "stats")[1].decode())
        with Client(node.url, timeout=10) as client:
            stats = client.stats()
    assert raw["cachePrefixes"] == printed["cachePrefixes"] == "v\\u003d2:"
    assert "SEED_FILE=" in json.loads(raw["warnings"])[-1]["text"]
    assert (stats["cachePrefixes"], stats["managedPrefixes"]) == ("v=2:", "a=b/")
    assert stats["seedImport"] == f"gossipcar import '{path}' --only a=b/ --prune a=b/"
    assert json.loads(stats["warnings"])[-1]["text"].startswith(f"the changed SEED_FILE={path} cannot be used")


def test_line_breaks_and_text_that_looks_like_an_escape_come_back_unchanged():
    stats = {"a": "b\r\nc=d", "e": r"\= \u003d \\u005c \u00e9", "f": ""}
    assert [*split_at_each_equals_sign(format_stats(stats))] == ["a", "e", "f"]
    assert parse_stats(format_stats(stats)) == stats
