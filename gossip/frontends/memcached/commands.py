"""The memcached command table, and the handlers of the classic text commands.

To add a command, add a handler and an entry in `COMMANDS`. If it changes the map in a new way, add a method to `Items`.
`meta.py` has the handlers of the meta commands, and `statistics.py` those for monitoring.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from gossip.frontends.memcached import arguments, meta, statistics
from gossip.frontends.memcached.arguments import Command, CommandError
from gossip.frontends.memcached.items import EXISTS, NOT_FOUND, STORED, Found, Items, Reply, cas_id
from gossip.keyspace.effect import CHECKED, CONDITIONAL, IN_PLACE, INCREMENT, NONE, OVERWRITE, READ, READ_WRITE, Effect
from gossip.keyspace.keyspace import is_absent, is_present
from gossip.store.entries.entry import Condition

_OK_REPLY, STORED_REPLY = (b"OK\r\n",), (STORED + b"\r\n",)
_VERSION = f"VERSION {statistics.VERSION}\r\n".encode()

CHUNKS_PER_VALUE = 3
"""Number of chunks for each value in a reply to `get`: the VALUE line, the value, and CRLF."""


def values(found: Found, with_cas: bool) -> Reply:
    """Returns the reply to `get` for the (key, entry) hits in `found`; `with_cas` adds the CAS IDs, as for `gets`."""
    chunks: list[bytes] = []
    for key, entry in found:
        value = entry.value or b""
        cas_field = b" %d" % cas_id(entry) if with_cas else b""
        head = b"VALUE %b %d %d%b\r\n" % (key, entry.client_flags, len(value), cas_field)
        chunks += (head, value, b"\r\n")
    chunks.append(b"END\r\n")
    return chunks


def read(items: Items, command: Command, _: bytes) -> Reply:
    """Handles `get`, `gets`, `gat` and `gats`. The last two also set the TTL; `gets` and `gats` return CAS IDs."""
    sets_ttl = command.name in (b"gat", b"gats")
    found = items.read_and_touch(command.keys, command.exptime) if sets_ttl else items.read(command.keys)
    return values(found, with_cas=command.name in (b"gets", b"gats"))


def write(items: Items, command: Command, value: bytes, condition: Condition | None = None) -> Reply:
    """Handles `set`, and with a condition `add` and `replace`."""
    items.write(command.key, value, command.flags, command.exptime, condition)
    return STORED_REPLY


def cas(items: Items, command: Command, value: bytes) -> Reply:
    """Handles `cas`: stores the value only if the key's CAS ID is still the one that the client read."""
    items.cas(command.key, value, command.flags, command.exptime, command.cas)
    return STORED_REPLY


def extend(items: Items, command: Command, value: bytes, at_end: bool) -> Reply:
    """Handles `append` (`at_end`) and `prepend`."""
    items.extend(command.key, value, at_end)
    return STORED_REPLY


def add(items: Items, command: Command, _: bytes, sign: int) -> Reply:
    """Handles `incr` (`sign` 1) and `decr` (`sign` -1), and replies with the new number."""
    return (b"%d\r\n" % items.add(command.key, sign * command.delta),)


def touch(items: Items, command: Command, _: bytes) -> Reply:
    """Handles `touch`: sets a key's TTL."""
    items.touch(command.key, command.exptime)
    return (b"TOUCHED\r\n",)


def delete(items: Items, command: Command, _: bytes) -> Reply:
    """Handles `delete`, and counts its hit or miss for `stats`."""
    had_value = items.delete(command.key)
    items.outcomes.counts.add("delete_hits" if had_value else "delete_misses")
    return (b"DELETED" if had_value else NOT_FOUND, b"\r\n")


def flush(items: Items, command: Command, _: bytes) -> Reply:
    """Handles `flush_all`: deletes all cache entries, the values that LRU may evict. A delayed flush is refused."""
    if command.exptime > 0:
        raise CommandError(b"SERVER_ERROR flush_all can't be delayed here; send it without a time")
    items.flush()
    return _OK_REPLY


def _constant_reply(*reply: bytes) -> Handler:
    return lambda *_: reply


type Predicate = Callable[[Command], bool]
type Handler = Callable[[Items, Command, bytes], Reply | Iterator[bytes]]
"""Runs a memcached command with the data block that follows its line, and returns the reply. A handler of a long
listing returns an iterator over the reply's lines instead, without the final END."""


def _always(*_: object) -> bool:
    return True


def _never(*_: object) -> bool:
    return False


def _lists_keys(command: Command) -> bool:
    return command.keys[:1] == (b"cachedump",)


class CommandSpec(NamedTuple):
    """The parser and handler of a memcached command, and the properties that the executor needs to know."""

    parse: Callable[[list[bytes]], Command]
    """Validates the command line, which is split at spaces. Raises CommandError."""
    run: Handler
    """The command's handler. Raises WriteRefused if the command fails and changes nothing."""
    effect: Effect = READ
    """How the command uses the map, unless `refine_effect` is set and returns another effect."""
    length_index: int = 0
    """Index of the argument that gives the length of the value after the command line; 0 if no value follows."""
    accepts_noreply: bool = False
    """Whether the command may end with `noreply`, which tells the server to send no reply."""
    is_flush: bool = False
    """Whether the command is a flush, which waits for acks from all peers even with MEMCACHED_WAIT=0."""
    overwrites: Predicate = _never
    """Whether the command writes unconditionally. If its value is too large, the outdated old value is deleted."""
    only_creates: Predicate = _never
    """Whether the command is refused if its key has a value, as `add` is."""
    refine_effect: Callable[[Items, Command], Effect] | None = None
    """Returns the effect of a meta command, which depends on its flags and may depend on the key's value."""
    is_slow: Predicate = _never
    """Whether the command may take more than about a millisecond."""
    closes_connection: bool = False
    """Whether the connection is closed after the command, as after `quit`."""


_OUTCOMES = {NOT_FOUND: "misses", EXISTS: "badval"}


def _counted(run: Handler) -> Handler:
    """Wraps a handler so that its hits, misses and CAS mismatches are counted for `stats`."""

    def run_and_count(items: Items, command: Command, value: bytes) -> Reply | Iterator[bytes]:
        try:
            reply = run(items, command, value)
        except CommandError as error:
            if outcome := _OUTCOMES.get(error.reply):
                items.outcomes.counts.add(f"{command.name.decode()}_{outcome}")
            raise
        items.outcomes.counts.add(f"{command.name.decode()}_hits")
        return reply

    return run_and_count


def _store(run: Handler) -> CommandSpec:
    """Returns the command table's entry for a command whose line is followed by a value. `run` is its handler."""
    return CommandSpec(arguments.write, run, length_index=4, accepts_noreply=True)


def _store_if(run: Handler) -> CommandSpec:
    """Returns the command table's entry for a conditional write such as `add`. `run` is its handler."""
    return _store(run)._replace(effect=CONDITIONAL)


def _change(parse: Callable[[list[bytes]], Command], run: Handler, effect: Effect) -> CommandSpec:
    """Returns the command table's entry for a command such as `incr`, which modifies a key and sends no value.

    `parse` validates the command line, and `run` is the handler.
    """
    return CommandSpec(parse, _counted(run), effect, accepts_noreply=True)


COMMANDS: dict[bytes, CommandSpec] = {
    b"get": CommandSpec(arguments.read, read),
    b"gets": CommandSpec(arguments.read, read),
    b"gat": CommandSpec(arguments.read_and_touch, read, IN_PLACE),
    b"gats": CommandSpec(arguments.read_and_touch, read, IN_PLACE),
    b"set": _store(write)._replace(overwrites=_always, effect=OVERWRITE),
    b"add": _store_if(partial(write, condition=is_absent))._replace(only_creates=_always),
    b"replace": _store_if(partial(write, condition=is_present)),
    b"append": _store_if(partial(extend, at_end=True)),
    b"prepend": _store_if(partial(extend, at_end=False)),
    b"cas": _store_if(_counted(cas)),
    b"incr": _change(arguments.add, partial(add, sign=1), INCREMENT),
    b"decr": _change(arguments.add, partial(add, sign=-1), INCREMENT),
    b"touch": _change(arguments.touch, touch, IN_PLACE),
    b"delete": CommandSpec(arguments.delete, delete, CHECKED, accepts_noreply=True),
    b"flush_all": CommandSpec(arguments.flush, flush, READ_WRITE, accepts_noreply=True, is_flush=True, is_slow=_always),
    b"version": CommandSpec(arguments.other, _constant_reply(_VERSION), effect=NONE),
    b"verbosity": CommandSpec(arguments.verbosity, _constant_reply(*_OK_REPLY), accepts_noreply=True, effect=NONE),
    b"cache_memlimit": CommandSpec(arguments.verbosity, _constant_reply(*_OK_REPLY), accepts_noreply=True, effect=NONE),
    b"stats": CommandSpec(arguments.other, statistics.stats, effect=NONE, is_slow=_lists_keys),
    b"lru_crawler": CommandSpec(arguments.other, statistics.metadump, is_slow=_always),
    b"quit": CommandSpec(arguments.other, _constant_reply(), effect=NONE, closes_connection=True),
    b"mg": CommandSpec(arguments.meta, meta.get, refine_effect=meta.effect_of_get),
    b"ms": CommandSpec(
        arguments.meta,
        meta.change,
        length_index=2,
        overwrites=meta.overwrites,
        only_creates=meta.only_creates,
        refine_effect=meta.effect_of_set,
    ),
    b"md": CommandSpec(arguments.meta, meta.change, refine_effect=meta.effect_of_delete),
    b"ma": CommandSpec(arguments.meta, meta.change, refine_effect=meta.effect_of_arithmetic),
    b"mn": CommandSpec(arguments.other, _constant_reply(b"MN\r\n"), effect=NONE),
}
"""The spec of each supported command, by the command's name."""
