"""Turns the source's keys into records for `POST /import`, and keeps count of the keys that the map can't take."""

import base64
import json
from collections import Counter, defaultdict
from collections.abc import Iterator

from gossip.cli.export_file import BATCH_BYTES, BATCH_LINES, Batch
from gossip.cli.progress import count_keys
from gossip.cli.redis_import.keys import Key, Obstacle
from gossip.cli.redis_import.server import Server
from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.cli.redis_import.values import Value, ValueReader
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.entry import Entry

EXAMPLES = 3
"""Number of keys that the report names for each reason."""

_REMEDIES = {
    Obstacle.FORBIDDEN: "give the user the key pattern ~*",
    Obstacle.TYPE: "keep them on Redis",
    Obstacle.TOO_LARGE: "raise it on all nodes, and import again with --skip-existing",
    Obstacle.CHANGED: "import again with --skip-existing",
}


class Skipped:
    """The keys that the map can't take: their number and a few examples, by reason."""

    def __init__(self) -> None:
        self._counts: Counter[tuple[Obstacle, str]] = Counter()
        """By (obstacle, the keys' type if that is the obstacle)."""
        self._examples: defaultdict[tuple[Obstacle, str], list[str]] = defaultdict(list)

    def __len__(self) -> int:
        return self._counts.total()

    def add(self, key: Key, obstacle: Obstacle) -> None:
        """Counts a key."""
        reason = obstacle, key.type if obstacle is Obstacle.TYPE else ""
        self._counts[reason] += 1
        if self._counts[reason] <= EXAMPLES:
            self._examples[reason].append(str(key))

    def lines(self) -> Iterator[str]:
        """Yields the report: for each reason, from the most common, a line with its remedy and a line of examples."""
        for (obstacle, type_name), count in self._counts.most_common():
            keys = count_keys(count) + (f" of type {type_name}" if type_name else "")
            remedy = f"; {_REMEDIES[obstacle]}" if obstacle in _REMEDIES else ""
            yield f"skipped {keys}: {obstacle.value}{remedy}"
            yield "  " + ", ".join(self._examples[obstacle, type_name]) + (", ..." if count > EXAMPLES else "")


def read_batches(server: Server, max_value_bytes: int, skipped: Skipped) -> Iterator[Batch]:
    """Yields the records of the source's keys in batches, and adds the other keys to `skipped`. Raises SourceError.

    A batch may be empty, so that the caller can show progress while all keys are skipped.
    """
    reader = ValueReader(server, max_value_bytes)
    for page in server.scan():
        lines: list[bytes] = []
        size = 0
        for key, value in reader.read(page):
            if isinstance(value, Obstacle):
                skipped.add(key, value)
                continue
            line = _record(key, value)
            if lines and (len(lines) == BATCH_LINES or size + len(line) > BATCH_BYTES):
                yield Batch(1, b"".join(lines))
                lines, size = [], 0
            lines.append(line)
            size += len(line)
        # A page's records are not held back for a full batch: they would be outdated while other keys are skipped.
        yield Batch(1, b"".join(lines))


def _record(key: Key, value: Value) -> bytes:
    """Returns the record that `export` would write if a Redis client had written the key to a node."""
    # Records have the attributes of `volatile-lru`. The importing node applies its own policy.
    entry = Entry(0, 0, value.data, VOLATILE_LRU.make_attributes(value.expires_at, SOURCE_TYPES[key.type].value_type))
    fields = {
        "key": key.in_map.decode(),
        "expiry": value.expires_at,
        "contentType": entry.content_type.decode(),
        "flags": entry.client_flags,
        "evictable": entry.is_evictable,
        "flushable": True,
    }
    others = json.dumps({name: content for name, content in fields.items() if content}).encode()
    return b"".join((others[:-1], b', "base64": "', base64.b64encode(value.data), b'"}\n'))
