"""The commands of memcached's text protocol: a row for each with what a connection must know of it, and what runs them.

To add one, write both here. If it changes the map in a new way, add a method to `Items`. `meta.py` has the meta
commands, `statistics.py` those for monitoring.
"""

from collections.abc import Callable, Iterator
from functools import partial
from operator import not_, truth
from typing import NamedTuple

from gossip.memcached import arguments, meta, statistics
from gossip.memcached.arguments import Command, Refused
from gossip.memcached.items import EXISTS, NOT_FOUND, STORED, Answer, Found, Items, cas_id
from gossip.store.entry import flags_of
from gossip.store.store import Condition

_OK, _STORED = (b"OK\r\n",), (STORED + b"\r\n",)
_VERSION = f"VERSION {statistics.VERSION}\r\n".encode()

PIECES_PER_VALUE = 3
"""How many pieces of an answer by `values` belong to each value."""


def values(found: Found, with_cas: bool) -> Answer:
    """Returns the answer to `get` that has these values, or to `gets`."""
    pieces: list[bytes] = []
    for key, entry in found:
        value = entry.value or b""
        cas_word = b" %d" % cas_id(entry) if with_cas else b""
        head = b"VALUE %b %d %d%b\r\n" % (key, flags_of(entry.attributes) or 0, len(value), cas_word)
        pieces += (head, value, b"\r\n")
    pieces.append(b"END\r\n")
    return pieces


def read(items: Items, command: Command, _: bytes) -> Answer:
    """Answers `get` and its like. With an `a`, they also renew the values; with an `s`, they return cas IDs."""
    renews = b"a" in command.name
    found = items.read_and_touch(command.keys, command.expiry) if renews else items.read(command.keys)
    return values(found, with_cas=command.name.endswith(b"s"))


def write(items: Items, command: Command, value: bytes, condition: Condition | None = None) -> Answer:
    items.write(command.key, value, command.flags, command.expiry, condition)
    return _STORED


def cas(items: Items, command: Command, value: bytes) -> Answer:
    items.cas(command.key, value, command.flags, command.expiry, command.cas)
    return _STORED


def extend(items: Items, command: Command, value: bytes, at_end: bool) -> Answer:
    items.extend(command.key, value, at_end)
    return _STORED


def add(items: Items, command: Command, _: bytes, sign: int) -> Answer:
    return (b"%d\r\n" % items.add(command.key, sign * command.delta),)


def touch(items: Items, command: Command, _: bytes) -> Answer:
    items.touch(command.key, command.expiry)
    return (b"TOUCHED\r\n",)


def delete(items: Items, command: Command, _: bytes) -> Answer:
    items.delete(command.key)
    return (b"DELETED\r\n",)


def flush(items: Items, command: Command, _: bytes) -> Answer:
    if command.expiry > 0:
        raise Refused(b"SERVER_ERROR flush_all can't be delayed here; send it without a time")
    items.flush()
    return _OK


def _always_answering(*answer: bytes) -> "Run":
    return lambda *_: answer


Test = Callable[[Command], bool]
Run = Callable[[Items, Command, bytes], Answer | Iterator[bytes]]
"""An iterator is for long lists. It yields all lines except for END, in pieces."""


def _always(_: Command) -> bool:
    return True


def _never(_: Command) -> bool:
    return False


def _lists_keys(command: Command) -> bool:
    return command.keys[:1] == (b"cachedump",)


def _has_several_keys(command: Command) -> bool:
    return len(command.keys) > 1


class CommandType(NamedTuple):
    parse: Callable[[list[bytes]], Command]
    """Parses the words of a line. Raises Refused."""
    run: Run
    """Runs the command with its data block. Raises WriteRefused."""
    length_at: int = 0
    """Which word is the size of its data block; 0 if it has none."""
    may_be_silent: bool = False
    """Whether `noreply` at the end of the line means that the client reads no answer."""
    always_waits: bool = False
    """Whether its answer waits for all peers even if the settings say to wait for none."""
    overwrites: Test = _never
    """Whether it replaces any value. If there is no room for the new one, the old one must go: it is outdated."""
    is_slow: Test = _never
    """Whether it takes long, so that it must not run on the event loop."""
    needs_map: bool = True
    """Whether it must wait until a new node has copied the map."""
    is_last: bool = False
    """Whether the connection ends after it."""


_OUTCOMES = {NOT_FOUND: "misses", EXISTS: "badval"}


def _counted(run: Run) -> Run:
    """Returns a function that also counts for `stats` whether there was a value."""

    def run_and_count(items: Items, command: Command, value: bytes) -> Answer | Iterator[bytes]:
        try:
            answer = run(items, command, value)
        except Refused as error:
            if outcome := _OUTCOMES.get(error.answer):
                items.outcomes.counts.add(f"{command.name.decode()}_{outcome}")
            raise
        items.outcomes.counts.add(f"{command.name.decode()}_hits")
        return answer

    return run_and_count


def _store(run: Run, overwrites: Test = _never, needs_map: bool = True) -> CommandType:
    """Returns the row of a command that stores its data block."""
    return CommandType(arguments.write, run, 4, may_be_silent=True, overwrites=overwrites, needs_map=needs_map)


def _change(parse: Callable[[list[bytes]], Command], run: Run) -> CommandType:
    """Returns the row of a command that changes a value, and has no data block."""
    return CommandType(parse, _counted(run), may_be_silent=True)


COMMANDS: dict[bytes, CommandType] = {
    b"get": CommandType(arguments.read, read),
    b"gets": CommandType(arguments.read, read),
    b"gat": CommandType(arguments.read_and_touch, read, is_slow=_has_several_keys),
    b"gats": CommandType(arguments.read_and_touch, read, is_slow=_has_several_keys),
    b"set": _store(write, overwrites=_always, needs_map=False),
    b"add": _store(partial(write, condition=not_)),
    b"replace": _store(partial(write, condition=truth)),
    b"append": _store(partial(extend, at_end=True)),
    b"prepend": _store(partial(extend, at_end=False)),
    b"cas": _store(_counted(cas)),
    b"incr": _change(arguments.add, partial(add, sign=1)),
    b"decr": _change(arguments.add, partial(add, sign=-1)),
    b"touch": _change(arguments.touch, touch),
    b"delete": _change(arguments.delete, delete),
    b"flush_all": CommandType(arguments.flush, flush, may_be_silent=True, always_waits=True, is_slow=_always),
    b"version": CommandType(arguments.other, _always_answering(_VERSION), needs_map=False),
    b"verbosity": CommandType(arguments.verbosity, _always_answering(*_OK), may_be_silent=True, needs_map=False),
    b"cache_memlimit": CommandType(arguments.verbosity, _always_answering(*_OK), may_be_silent=True, needs_map=False),
    b"stats": CommandType(arguments.other, statistics.stats, is_slow=_lists_keys, needs_map=False),
    b"lru_crawler": CommandType(arguments.other, statistics.metadump, is_slow=_always),
    b"quit": CommandType(arguments.other, _always_answering(), needs_map=False, is_last=True),
    b"mg": CommandType(arguments.meta, meta.get),
    b"ms": CommandType(arguments.meta, meta.change, 2, overwrites=meta.overwrites),
    b"md": CommandType(arguments.meta, meta.change),
    b"ma": CommandType(arguments.meta, meta.change),
    b"mn": CommandType(arguments.other, _always_answering(b"MN\r\n"), needs_map=False),
}
