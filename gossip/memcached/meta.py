"""What the meta commands do and answer: a code, then the flags that the client asked for, in its order.

When many clients miss the same value, one of them should compute it. So `mg` gives this task to the first client (W),
and tells the others that somebody has it (Z). They can use the old value if it is only stale (X). Nodes agree on this
by marks of the value, so two pods may both get the task if they ask at the same moment.
"""

from base64 import b64encode
from collections.abc import Callable, Mapping
from operator import not_, truth

from gossip.memcached.arguments import Command, Refused
from gossip.memcached.items import CLAIMED, EXISTS, NOT_FOUND, NOT_STORED, STALE, Answer, Items, answer_to, cas_id
from gossip.store.entry import Entry, flags_of, lease_flags_of
from gossip.store.errors import WriteRefused
from gossip.store.store import Condition

_RETURNED = {b"mg": b"Okcfhlst", b"ms": b"Okc", b"md": b"Ok", b"ma": b"Okct"}
"""The flags that a command returns. It ignores others."""
_NUMBERS: dict[bytes, Callable[[Items, bytes, Entry], int]] = {
    b"c": lambda _items, _key, entry: cas_id(entry),
    b"f": lambda _items, _key, entry: flags_of(entry.attributes) or 0,
    b"h": Items.was_read,
    b"l": lambda items, _, entry: items.seconds_unused(entry),
    b"s": lambda _items, _key, entry: len(entry.value or b""),
    b"t": lambda items, _, entry: items.seconds_left(entry),
}
"""What the flags with a number stand for."""

_CONDITIONS: dict[bytes, Condition | None] = {b"S": None, b"E": not_, b"R": truth}
"""When `ms` writes, by its mode."""
_SIGNS = {b"I": 1, b"+": 1, b"D": -1, b"-": -1}
"""Whether `ma` adds or subtracts, by its mode."""

_CODES = {NOT_STORED: b"NS", EXISTS: b"EX", NOT_FOUND: b"NF"}


def overwrites(command: Command) -> bool:
    """Whether `ms` replaces any value."""
    return command.options.get(b"M", b"S") == b"S" and b"C" not in command.options


def get(items: Items, command: Command, _: bytes) -> Answer:
    options, key = command.options, command.key
    entry = items.find(key)
    is_new = entry is None and b"N" in options
    if is_new:
        entry = items.add_claimed(key, command.arguments[b"N"])
    if entry is None:
        items.count_miss()
        return () if command.is_quiet else (b"EN", _returned(command), b"\r\n")
    numbers = _numbers(items, command, entry)
    items.note_read(key, is_hit=not is_new)
    touched = _touch(items, command, entry, numbers, is_new)
    has_new_expiry = next((letter for letter in options if letter in b"RT"), b"") == b"T"  # when `R` looks at it
    seconds_left = items.seconds_left(touched if has_new_expiry else entry)
    state = b" W" if is_new else _claim(items, command, touched, seconds_left)
    return _respond(command, numbers, entry.value or b"", state)


def _touch(items: Items, command: Command, entry: Entry, numbers: dict[bytes, int], is_new: bool = False) -> Entry:
    """Gives the value another expiry if the client asked for it, and returns the latest entry.

    The order of the flags counts: `t` returns the time that is left by what stands before it.
    """
    letters = [*command.options]
    before = letters[: letters.index(b"t")] if b"t" in letters else []
    if is_new and b"t" in numbers and b"N" not in before:
        numbers[b"t"] = -1
    if b"T" in letters:
        try:
            entry = items.touch(command.key, command.arguments[b"T"])
        except WriteRefused:
            return entry  # another client has deleted it
        if b"T" in before:
            numbers[b"t"] = items.seconds_left(entry)
    return entry


def _claim(items: Items, command: Command, entry: Entry, seconds_left: int) -> bytes:
    """Gives the client the task to compute a new value, if one is needed. Returns the flags that say so."""
    marks = lease_flags_of(entry.attributes)
    is_stale = marks & STALE > 0
    is_old = 0 <= seconds_left < command.arguments.get(b"R", 0)
    has_won = (is_stale or is_old) and not marks & CLAIMED and items.claim(command.key, entry)
    others_have_it = not has_won and (is_stale or is_old or marks & CLAIMED > 0)
    return b" Z" * others_have_it + b" X" * is_stale + b" W" * has_won


def _set(items: Items, command: Command, value: bytes) -> Answer:
    key, options, arguments = command.key, command.options, command.arguments
    flags, expiry = arguments.get(b"F", 0) % 2**32, arguments.get(b"T", 0)
    mode, cas = options.get(b"M", b"S"), arguments.get(b"C")
    if mode in (b"A", b"P"):
        entry = items.extend(key, value, mode == b"A", cas)
    elif mode not in _CONDITIONS:
        raise Refused(b"CLIENT_ERROR invalid mode for ms M token")
    elif cas is None or mode == b"E":
        entry = items.write(key, value, flags, expiry, _CONDITIONS[mode])
    else:
        entry = (items.set_stale if b"I" in options else items.cas)(key, value, flags, expiry, cas)
    return () if command.is_quiet else _respond(command, _numbers(items, command, entry))


def _delete(items: Items, command: Command, _: bytes) -> Answer:
    cas = command.arguments.get(b"C")
    if b"I" in command.options:
        items.make_stale(command.key, command.arguments.get(b"T"), cas)
    else:
        items.delete(command.key, cas)
    return () if command.is_quiet else _respond(command)


def _add(items: Items, command: Command, _: bytes) -> Answer:
    key, arguments = command.key, command.arguments
    sign = _SIGNS.get(command.options.get(b"M", b"I"))
    if sign is None:
        raise Refused(b"CLIENT_ERROR invalid mode for ma M token")
    is_new = False
    try:
        number = items.add(key, sign * arguments.get(b"D", 1), arguments.get(b"C"))
        entry = items.find(key)
    except Refused as error:
        if error.answer != NOT_FOUND or b"N" not in arguments:
            raise
        number, is_new = arguments.get(b"J", 0), True
        entry = items.write(key, b"%d" % number, 0, arguments[b"N"], not_)
    numbers = _numbers(items, command, entry) if entry else {}
    if entry:
        _touch(items, command, entry, numbers, is_new)
    return () if command.is_quiet and not is_new else _respond(command, numbers, b"%d" % number)


def _respond(
    command: Command, numbers: Mapping[bytes, int] = {}, value: bytes | None = None, state: bytes = b""
) -> Answer:
    """Returns the value if the client asked for it, the flags, and further ones that it did not ask for."""
    returned = _returned(command, numbers) + state
    if value is None or b"v" not in command.options:
        return (b"HD", returned, b"\r\n")
    return (b"VA %d%b\r\n" % (len(value), returned), value, b"\r\n")


def _numbers(items: Items, command: Command, entry: Entry) -> dict[bytes, int]:
    """Returns the numbers that the client asked for."""
    wanted = _NUMBERS.keys() & command.options.keys()
    return {letter: int(_NUMBERS[letter](items, command.key, entry)) for letter in wanted}


def _returned(command: Command, numbers: Mapping[bytes, int] = {}) -> bytes:
    """Returns the flags that the client asked for: those that repeat the command's, and those with these numbers."""
    returned = b""
    for letter, token in command.options.items():
        if letter not in _RETURNED[command.name]:
            continue
        if letter == b"O":
            returned += b" O" + token
        elif letter == b"k":
            returned += b" k%b b" % b64encode(command.key) if b"b" in command.options else b" k" + command.key
        elif letter in numbers:
            returned += b" %b%d" % (letter, numbers[letter])
    return returned


_CHANGES = {b"ms": _set, b"md": _delete, b"ma": _add}


def change(items: Items, command: Command, value: bytes) -> Answer:
    """Answers `ms`, `md` and `ma`. Raises Refused with a code instead of a word."""
    try:
        return _CHANGES[command.name](items, command, value)
    except WriteRefused as error:
        code = _CODES.get(answer_to(error))
        if code is None:
            raise
        raise Refused(code + _returned(command, {b"c": 0} if command.name == b"ms" else {})) from None
