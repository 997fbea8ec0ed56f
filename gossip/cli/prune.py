"""`import --prune`: deletes the keys under a prefix which the imported file lacks.

Invariant: only keys that the file lacks are deleted, each by its name. So no key of the file is removed, even briefly.
A key that has expired in the file counts as lacking.
"""

import json
from argparse import ArgumentTypeError
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from gossip.cli import warn
from gossip.cli.client_commands import utf8
from gossip.cli.export_file import Batch
from gossip.client import Client
from gossip.parsing.json_fields import FieldNames

_FIELDS = FieldNames("key", "expiry", "ttl")


def prune_prefix(argument: str) -> str:
    """Returns a valid argument of `--prune`."""
    if not argument:
        raise ArgumentTypeError("an empty prefix would delete all other keys; give one such as flags/")
    if argument.endswith("*"):
        raise ArgumentTypeError("a prefix is no pattern; leave the * out")
    return utf8(argument)


class KeptKeys:
    """The keys of a file that begin with one of the prefixes."""

    def __init__(self, prefixes: Sequence[str]) -> None:
        self._prefixes = tuple(prefixes)
        self._keys: set[str] = set()

    def add(self, batch: Batch) -> None:
        """Notes the keys of a batch that the node has accepted, so its records are valid."""
        if self._prefixes:
            # Imported here, so that the other commands start quickly.
            from gossip.clock import wall_micros

            now = wall_micros()
            records = (_FIELDS.respell(json.loads(line)) for line in batch.lines.split(b"\n") if line.strip())
            keys = (record["key"] for record in records if not _has_expired(record, now))
            self._keys.update(key for key in keys if key.startswith(self._prefixes))

    def find_others(self, client: Client) -> list[str]:
        """Returns the map's other keys under the prefixes. Warns about a prefix that may be mistyped."""
        others: set[str] = set()
        for prefix in self._prefixes:
            if not (keys := {*list_keys(client, prefix)}):
                warn(f"--prune has no effect, because no key begins with {prefix!r}")
            elif not any(key.startswith(prefix) for key in self._keys):
                warn(f"the file has no key that begins with {prefix!r}, so --prune deletes all of them")
            others |= keys - self._keys
        return sorted(others)


def _has_expired(record: Mapping[str, Any], now: int) -> bool:
    return record.get("ttl") is None and 0 < (record.get("expiry") or 0) <= now


def list_keys(client: Client, prefix: str) -> Iterator[str]:
    """Yields the map's keys under a prefix. It exports them, because a listing can't go on after a very long key."""
    for page in client.export_records(prefix):
        yield from (json.loads(line)["key"] for line in page.split(b"\n") if line)
