"""Reads the values of the source's keys, and encodes them as the map stores them."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from gossip.cli.redis_import.connection import TOO_LONG, Command, Reply
from gossip.cli.redis_import.keys import EMPTY_COLLECTION_BYTES, Key, Obstacle, find_obstacle
from gossip.cli.redis_import.server import Server, is_forbidden_key, is_wrong_type
from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.clock import MICROS, UnixMicros, wall_micros
from gossip.store.entries.collection import DamagedCollection, Fields
from gossip.store.entries.entry import MAX_TTL_SECONDS
from gossip.store.entries.value_types import HASH, STRING

GROUP_BYTES = 256 * 1024
"""The values that one pipeline asks for have about this many bytes together. A larger value is read alone."""

PAGE_FIELDS = 500
"""The most fields that one command asks for. A collection that has more is read in pages, and so not atomically."""

_UNKNOWN_BYTES = GROUP_BYTES // 8
"""The assumed size of a collection if the source won't tell."""

_HAS_FIELD_TTLS = re.compile("(?:subexpiry|keys_with_volatile_items)=[1-9]")
"""Matches a database's line in INFO, of Redis or of Valkey, if one of its hashes has a field with a TTL."""


class Value(NamedTuple):
    """A key's value, as the map stores it."""

    data: bytes
    expires_at: UnixMicros
    """By this machine's clock, whatever the source's clock says; 0 without a TTL. Capped as on the Redis port."""


class ValueReader:
    """Reads values from the source. Its methods raise SourceError."""

    def __init__(self, server: Server, max_value_bytes: int) -> None:
        self._server, self._max_bytes = server, max_value_bytes
        keyspace = server.info("keyspace")
        self._may_have_field_ttls = keyspace is None or any(map(_HAS_FIELD_TTLS.search, keyspace.values()))

    def read(self, keys: Iterable[Key]) -> Iterator[tuple[Key, Value | Obstacle]]:
        """Yields each key of the current page of `Server.scan` with its value, or with why the map can't take it.

        Leaves out the keys that no longer exist.
        """
        group: list[Key] = []
        size = 0
        for key in keys:
            if obstacle := find_obstacle(key, self._max_bytes):
                yield key, obstacle
            elif key.type != STRING.name and (key.length > PAGE_FIELDS or (key.memory_bytes or 0) > self._max_bytes):
                yield from self._read_in_pages(key)
            else:
                key_bytes = key.length if key.type == STRING.name else key.memory_bytes or _UNKNOWN_BYTES
                if group and size + key_bytes > GROUP_BYTES:
                    yield from self._read_group(group)
                    group, size = [], 0
                group.append(key)
                size += key_bytes
        yield from self._read_group(group)

    def _read_group(self, keys: Sequence[Key]) -> Iterator[tuple[Key, Value | Obstacle]]:
        commands: list[Command] = []
        for key in keys:
            row = SOURCE_TYPES[key.type]
            commands += (row.read_command, key.name, *row.read_options), ("PTTL", key.name)
        asked_at = wall_micros()
        replies = self._server.pipeline(commands, self._max_bytes)
        found = [*zip(keys, replies[::2], replies[1::2], strict=True)]
        with_field_ttls = self._with_field_ttls([(key, reply) for key, reply, _ in found if isinstance(reply, list)])
        for key, reply, ttl in found:
            if obstacle := Obstacle.FIELD_TTLS if key in with_field_ttls else _obstacle_in(reply):
                yield key, obstacle
            elif reply not in (None, []):
                yield from self._with_ttl(key, self._encode(key, reply), ttl, asked_at)

    def _encode(self, key: Key, reply: Reply) -> bytes:
        """Returns the value that the map stores for a reply that has a key's whole value."""
        row = SOURCE_TYPES[key.type]
        if row.value_type is STRING:
            return self._server.expect(bytes, reply, row.read_command)
        page = row.encode_page(self._server.expect_strings(reply, row.read_command))
        return self._join(key, [page], row.read_command).encoded

    def _join(self, key: Key, pages: Sequence[Fields], command: str) -> Fields:
        try:
            return SOURCE_TYPES[key.type].join_pages(pages)
        except DamagedCollection:
            raise self._server.bad_reply(command) from None

    def _read_in_pages(self, key: Key) -> Iterator[tuple[Key, Value | Obstacle]]:
        """Reads a collection with many fields or much memory, but only until it is over the limit."""
        row = SOURCE_TYPES[key.type]
        command, cursor = row.page_command, b"0"
        pages: list[Fields] = []
        size = EMPTY_COLLECTION_BYTES
        count = max(1, min(PAGE_FIELDS, GROUP_BYTES * key.length // (key.memory_bytes or 1)))
        while True:
            reply = self._server.call(command, key.name, cursor, "COUNT", count, max_bytes=self._max_bytes + 100)
            if obstacle := _obstacle_in(reply):
                break
            cursor, strings = self._server.expect_page(reply, command)
            if not strings:  # a table that once had far more fields is mostly empty
                count = min(PAGE_FIELDS, 2 * count)
            pages.append(row.encode_page(strings))
            size += len(pages[-1].encoded) - EMPTY_COLLECTION_BYTES
            if self._with_field_ttls([(key, strings)]):
                obstacle = Obstacle.FIELD_TTLS
            elif size > self._max_bytes:
                obstacle = Obstacle.TOO_LARGE
            if obstacle or cursor == b"0":
                break
        if obstacle:
            yield key, obstacle
        elif fields := self._join(key, pages, command):
            asked_at = wall_micros()
            yield from self._with_ttl(key, fields.encoded, self._server.call("PTTL", key.name), asked_at)

    def _with_ttl(
        self, key: Key, data: bytes, ttl: Reply, asked_at: UnixMicros
    ) -> Iterator[tuple[Key, Value | Obstacle]]:
        """Yields a key with its value, unless `ttl`, the reply to PTTL, says that the key no longer exists."""
        if len(data) > self._max_bytes:
            yield key, Obstacle.TOO_LARGE
        elif (millis := self._server.expect(int, ttl, "PTTL")) != -2:
            yield key, Value(data, 0 if millis < 0 else asked_at + min(1000 * millis, MAX_TTL_SECONDS * MICROS))

    def _with_field_ttls(self, collections: Sequence[tuple[Key, list[bytes]]]) -> set[Key]:
        """Returns the hashes in which one of the given fields has a TTL. Each field is followed by its value."""
        if not self._may_have_field_ttls:
            return set()
        hashes = [(key, strings[::2]) for key, strings in collections if strings and key.type == HASH.name]
        replies = self._server.pipeline([("HPTTL", key.name, "FIELDS", len(names), *names) for key, names in hashes])
        if any("unknown command" in getattr(reply, "text", "") for reply in replies):  # before Redis 7.4
            self._may_have_field_ttls = False
        return {
            key
            for (key, _), ttls in zip(hashes, replies, strict=True)
            if isinstance(ttls, list) and any(ttl not in (-1, -2) for ttl in ttls)
        }


def _obstacle_in(reply: Reply) -> Obstacle | None:
    if reply is TOO_LONG:
        return Obstacle.TOO_LARGE
    if is_forbidden_key(reply):
        return Obstacle.FORBIDDEN
    return Obstacle.CHANGED if is_wrong_type(reply) else None
