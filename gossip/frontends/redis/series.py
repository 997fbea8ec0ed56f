"""Runs the commands of a transaction on a draft in linear time, by giving their handlers excerpts of collections.

A *series* is the commands of a transaction on one key that use only the fields which they name, such as HSET, ZSCORE
and EXPIRE. Any other command on the key ends the series, and so does a command that may use any key. Commands on other
keys don't.

Invariants:

- Same handlers: a handler can't tell an excerpt (`gossip.store.entries.excerpt`) from the whole collection.
- Invisible: while a series has an excerpt, its key's value is outdated. It is stored before any other command reads it.
- Same lifetime: the key exists exactly while the collection has a field, so it keeps and loses its TTL as usual.
"""

from collections.abc import Iterable, Iterator

from gossip.frontends.redis.command_table import RUNS_SCRIPT
from gossip.frontends.redis.commands.collection import store
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.expiry import stored_expiry
from gossip.frontends.redis.commands.spec import Args, CommandSpec
from gossip.net.blocking import may_block
from gossip.store.entries.collection import MAX_SEARCHES, SPAN_BYTES, Fields
from gossip.store.entries.excerpt import Excerpt
from gossip.store.entries.value_types import STRING

MIN_SAVED_SEARCHES = 4 * MAX_SEARCHES
"""An excerpt is made only if it saves this many searches, because making and storing it takes about four walks."""

type QueuedCommand = tuple[CommandSpec, Args, Database]
"""A command of a transaction, its arguments, and the database that is selected for it."""


class _Series:
    """The commands of one series. Each is first added, and later runs between `enter` and `leave`."""

    def __init__(self, database: Database, name: bytes) -> None:
        self._database, self._name = database, name
        self._names: set[bytes] = set()
        self._commands_left = self._searches_left = 0
        self._excerpt: Excerpt | None = None

    def add(self, names: Args) -> None:
        """Adds a command that uses these fields."""
        self._names.update(names)
        self._commands_left += 1
        self._searches_left += min(len(names), MAX_SEARCHES)

    def enter(self, names: Args) -> Database:
        """Returns the database for the next command, which uses these fields. Raises DamagedCollection."""
        # A short job makes no excerpt, because its estimate covers searches, and no walks.
        if not self._excerpt and self._searches_left >= MIN_SAVED_SEARCHES and may_block():
            self._excerpt = self._make_excerpt()
        self._commands_left -= 1
        self._searches_left -= min(len(names), MAX_SEARCHES)
        if not self._excerpt:
            return self._database
        self._excerpt.select(names)
        return self._database.with_excerpt(self._excerpt)

    def _make_excerpt(self) -> Excerpt | None:
        """Returns None unless the key has a collection that takes longer to search than to select from."""
        entry = self._database.peek(self._name)
        if entry is None or entry.value_type is STRING or len(entry.value or b"") <= SPAN_BYTES:
            return None
        return Excerpt(Fields(entry.value), entry.value_type, self._names)

    def leave(self) -> None:
        """Stores the collection after the last command, or once it is empty. Raises WriteRefused."""
        if not (excerpt := self._excerpt):
            return
        entry = self._database.peek(self._name)
        if entry and excerpt.count and self._commands_left:
            return
        self._excerpt = None
        if entry and excerpt.is_changed:  # EXPIRE may have deleted the key
            store(
                self._database, self._name, excerpt.value_type, excerpt.whole(), stored_expiry(entry), excerpt.changes
            )


def with_excerpts(calls: Iterable[QueuedCommand]) -> Iterator[QueuedCommand]:
    """Yields the calls, those of a long series with an excerpt in their database.

    The caller must run each command before it takes the next call, and must go on to the end. Raises StoreFull or
    DamagedCollection, and the whole transaction must then fail.
    """
    for (command, args, database), series in [*_with_series(calls)]:
        if series is None or command.fields is None:
            yield command, args, database
        else:
            yield command, args, series.enter(args[command.fields])
            series.leave()


def _with_series(calls: Iterable[QueuedCommand]) -> Iterator[tuple[QueuedCommand, _Series | None]]:
    unended: dict[bytes, _Series] = {}
    for call in calls:
        command, args, database = call
        series = None
        if command.fields is not None:
            key = database.key(args[0])
            series = unended[key] = unended.get(key) or _Series(database, args[0])
            series.add(args[command.fields])
        elif command.uses_all_keys or command.label in RUNS_SCRIPT:
            unended.clear()
        else:
            for key in database.keys(args[command.keys]):
                unended.pop(key, None)
        yield call, series
