"""`import --prune`: deletes the keys under a prefix which the imported file lacks.

Invariants:

- Only keys that the file lacks are deleted, each by its name. So no key of the file is removed, even briefly. A key
  that has expired in the file counts as lacking.
- A file that the guard refuses (`gossip.seeds.guard`) writes nothing.
"""

import json
import zlib
from argparse import ArgumentTypeError
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from gossip.cli import warn
from gossip.cli.client_commands import utf8
from gossip.cli.export_file import Batch, DamagedFile
from gossip.client import Client
from gossip.parsing.json_fields import FieldNames

if TYPE_CHECKING:
    from gossip.seeds.guard import Form

MAX_HELD_BYTES = 32 * 2**20
"""The most compressed bytes that `guarded` holds back. `import` usually shares the sidecar's memory limit."""

_FIELDS = FieldNames("key", "expiry", "ttl")


def key_prefix(argument: str) -> str:
    """Returns a valid argument of `--prune` or `--only`."""
    if not argument:
        raise ArgumentTypeError("an empty prefix would match all keys; give one such as flags/")
    if argument.endswith("*"):
        raise ArgumentTypeError("a prefix is no pattern; leave the * out")
    return utf8(argument)


def guarded(
    batches: Iterator[Batch], prefixes: Sequence[str], live: Collection[str], form: Form | None
) -> Iterator[Batch]:
    """Yields a file's batches, unless the guard refuses the file. Raises DamagedFile.

    `live` are the map's keys that `--prune` may delete, and `form` is None for an export. Batches are held back until
    they satisfy the guard. They stay in memory, because a pipe can be read only once, and a sidecar has no writable
    disk.
    """
    # Imported here, so that the other commands start quickly.
    from gossip.seeds.guard import Effect, explain_refusal, outermost, refused_effects

    effects = [
        Effect(prefix, {key for key in map(str.encode, live) if key.startswith(prefix)}, keeps_key=False)
        for prefix in outermost(map(str.encode, prefixes))
    ]
    held: list[Batch] = []
    held_bytes = 0
    while (refused := refused_effects(effects, form)) and (batch := next(batches, None)):
        if held_bytes > MAX_HELD_BYTES:
            raise DamagedFile(
                f"up to line {batch.first_line}, it keeps none of the keys under {refused[0].prefix.decode()}, and it "
                "is too large to look further; if it is the right file, import it without --prune first"
            )
        kept = {key.encode() for key in _unexpired_keys(batch) if key in live}
        effects = [each if kept.isdisjoint(each.deleted) else each._replace(keeps_key=True) for each in effects]
        held.append(batch._replace(lines=zlib.compress(batch.lines, level=1)))
        held_bytes += len(held[-1].lines)
    if problem := explain_refusal(effects, form):
        raise DamagedFile(problem)
    yield from (batch._replace(lines=zlib.decompress(batch.lines)) for batch in held)
    yield from batches


class KeptKeys:
    """The keys of a file that begin with one of the prefixes."""

    def __init__(self, prefixes: Sequence[str]) -> None:
        self._prefixes = tuple(prefixes)
        self._keys: set[str] = set()

    def add(self, batch: Batch) -> None:
        """Notes the keys of a batch."""
        if self._prefixes:
            self._keys.update(key for key in _unexpired_keys(batch) if key.startswith(self._prefixes))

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


def _unexpired_keys(batch: Batch) -> Iterator[str]:
    """Yields the keys of the records that have not expired. Skips damaged lines, which the node explains."""
    from gossip.clock import wall_micros

    now = wall_micros()
    for line in batch.lines.split(b"\n"):
        with suppress(RecursionError, TypeError, ValueError):
            record = _FIELDS.respell(fields) if isinstance(fields := json.loads(line), dict) else {}
            if isinstance(key := record.get("key"), str) and not _has_expired(record, now):
                yield key


def _has_expired(record: Mapping[str, Any], now: int) -> bool:
    return record.get("ttl") is None and 0 < (record.get("expiry") or 0) <= now


def list_keys(client: Client, prefix: str) -> Iterator[str]:
    """Yields the map's keys under a prefix. It exports them, because a listing can't go on after a very long key."""
    for page in client.export_records(prefix):
        yield from (json.loads(line)["key"] for line in page.split(b"\n") if line)
