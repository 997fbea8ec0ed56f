"""The handlers of memcached's meta commands. A reply is a code, then the flags that the client asked for, in its order.

Leases prevent cache stampedes: when many clients miss one key, only one should recompute the value. `mg` gives the
lease to the first client (flag W), and tells the others that the lease is taken (Z). They may use the old value if it
is only stale (X). Nodes replicate the lease as flags on the entry, and taking it is a conditional write like `add`.
"""

from base64 import b64encode
from collections.abc import Callable, Mapping

from gossip.frontends.memcached.arguments import Command, CommandError
from gossip.frontends.memcached.items import (
    CLAIMED,
    EXISTS,
    NOT_FOUND,
    NOT_STORED,
    STALE,
    Items,
    Reply,
    cas_id,
    error_reply,
)
from gossip.keyspace.effect import CHECKED, CONDITIONAL, IN_PLACE, INCREMENT, OVERWRITE, READ, Effect
from gossip.keyspace.keyspace import is_absent, is_present
from gossip.store.entries.entry import Condition, Entry
from gossip.store.errors import WriteRefused

_RETURNED = {b"mg": b"Okcfhlst", b"ms": b"Okc", b"md": b"Ok", b"ma": b"Okct"}
"""The flag letters that each meta command returns in its reply, if the client has sent them."""
_NUMBERS: dict[bytes, Callable[[Items, bytes, Entry], int]] = {
    b"c": lambda _items, _key, entry: cas_id(entry),
    b"f": lambda _items, _key, entry: entry.client_flags,
    b"h": Items.was_read,
    b"l": lambda items, _, entry: items.seconds_unused(entry),
    b"s": lambda _items, _key, entry: len(entry.value or b""),
    b"t": lambda items, _, entry: items.seconds_left(entry),
}
"""For each numeric flag in the reply to a memcached meta command, the function that computes it: CAS ID, client flags,
whether read before, idle seconds, size, and TTL."""

_CONDITIONS: dict[bytes, Condition | None] = {b"S": None, b"E": is_absent, b"R": is_present}
"""The write condition for each mode of the meta set command `ms`: S is set, E is add, and R is replace."""
_SIGNS = {b"I": 1, b"+": 1, b"D": -1, b"-": -1}
"""The sign of the delta for each mode of the meta arithmetic command `ma`: increment or decrement."""

_NO_CLIENT_FLAGS = 0

_CODES = {NOT_STORED: b"NS", EXISTS: b"EX", NOT_FOUND: b"NF"}


def overwrites(command: Command) -> bool:
    """Whether a meta set command (`ms`) writes unconditionally: it is in set mode, and has no CAS ID."""
    return command.options.get(b"M", b"S") == b"S" and b"C" not in command.options


def only_creates(command: Command) -> bool:
    """Whether a meta set command (`ms`) is in add mode, and so is refused if its key has a value."""
    return command.options.get(b"M") == b"E"


def effect_of_set(_: Items, command: Command) -> Effect:
    """Returns the effect of meta set (`ms`), which may act as `add`, `replace`, `append`, `prepend` or `cas`."""
    return OVERWRITE if overwrites(command) else CONDITIONAL


def effect_of_delete(_: Items, command: Command) -> Effect:
    """Returns the effect of meta delete (`md`), which may compare a CAS ID (C), or mark the value as stale (I)."""
    return CONDITIONAL if b"C" in command.options or b"I" in command.options else CHECKED


def effect_of_arithmetic(items: Items, command: Command) -> Effect:
    """Returns the effect of meta arithmetic (`ma`), which may compare a CAS ID (C), or create its key (N)."""
    is_conditional = b"C" in command.options or (b"N" in command.options and items.find(command.key) is None)
    return CONDITIONAL if is_conditional else INCREMENT


def effect_of_get(items: Items, command: Command) -> Effect:
    """Returns the effect of meta get (`mg`), which may take the lease, or set the TTL (T)."""
    if _may_win_lease(items, command):
        return CONDITIONAL
    return IN_PLACE if b"T" in command.options else READ


def _may_win_lease(items: Items, command: Command) -> bool:
    """Whether a meta get command (`mg`) would take the lease, judged by the local replica."""
    entry = items.find(command.key)
    if entry is None:
        return b"N" in command.options
    lease_flags = entry.lease_flags
    return not lease_flags & CLAIMED and (lease_flags & STALE > 0 or _expires_soon(items, command, entry))


def _expires_soon(items: Items, command: Command, entry: Entry) -> bool:
    """Whether a value's TTL is below the seconds in the flag R of a meta get command, so that it needs a refresh."""
    if b"R" not in command.options:
        return False
    # Flags apply in order: R sees the TTL that T sets only if T comes first.
    has_new_expiry = next(letter for letter in command.options if letter in b"RT") == b"T"
    expires_at = items.expires_at(command.numeric_options[b"T"]) if has_new_expiry else entry.expires_at
    return 0 <= items.seconds_until(expires_at) < command.numeric_options[b"R"]


def get(items: Items, command: Command, _: bytes) -> Reply:
    """Handles meta get (`mg`): reads a key, and depending on the flags creates it (N) or sets its TTL (T).

    If the value is new, stale or about to expire, the client may win the lease: the sole right to recompute it.
    """
    options, key = command.options, command.key
    entry = items.find(key)
    is_new = entry is None and b"N" in options
    if is_new:
        entry = items.add_claimed(key, command.numeric_options[b"N"])
    if entry is None:
        items.count_miss()
        return () if command.is_quiet else (b"EN", _returned(command), b"\r\n")
    numbers = _numbers(items, command, entry)
    items.count_read(key, is_hit=not is_new)
    touched = _touch(items, command, entry, numbers, is_new)
    state = b" W" if is_new else _claim(items, command, touched, _expires_soon(items, command, entry))
    return _respond(command, numbers, entry.value or b"", state)


def _touch(items: Items, command: Command, entry: Entry, numbers: dict[bytes, int], is_new: bool = False) -> Entry:
    """Sets the TTL if the meta command has the flag T, and returns the key's latest entry.

    Also corrects the TTL in `numbers`, the values of the reply's flags by letter: flags apply in order, so `t` reports
    the effect of only the flags before it. `is_new` means that this command has created the key.
    """
    letters = [*command.options]
    before = letters[: letters.index(b"t")] if b"t" in letters else []
    if is_new and b"t" in numbers and b"N" not in before:
        numbers[b"t"] = -1
    if b"T" in letters:
        try:
            entry = items.touch(command.key, command.numeric_options[b"T"])
        except WriteRefused:
            return entry  # another client has deleted the key since it was read
        if b"T" in before:
            numbers[b"t"] = items.seconds_left(entry)
    return entry


def _claim(items: Items, command: Command, entry: Entry, is_old: bool) -> bytes:
    """Tries to take the lease, the sole right to recompute a value, if the value is stale or about to expire.

    `is_old` means that the value is about to expire. Returns the reply flags: W if this client has won the lease, Z if
    another client holds it, X if the value is stale.
    """
    lease_flags = entry.lease_flags
    is_stale = lease_flags & STALE > 0
    has_won = (is_stale or is_old) and not lease_flags & CLAIMED and items.claim(command.key, entry)
    is_leased_to_other = not has_won and (is_stale or is_old or lease_flags & CLAIMED > 0)
    flags = {b" Z": is_leased_to_other, b" X": is_stale, b" W": has_won}
    return b"".join(flag for flag, is_set in flags.items() if is_set)


def _set(items: Items, command: Command, value: bytes) -> Reply:
    key, options, numeric_options = command.key, command.options, command.numeric_options
    flags, exptime = numeric_options.get(b"F", 0) % 2**32, numeric_options.get(b"T", 0)
    mode, cas = options.get(b"M", b"S"), numeric_options.get(b"C")
    if mode in (b"A", b"P"):
        entry = items.extend(key, value, at_end=mode == b"A", cas=cas)
    elif mode not in _CONDITIONS:
        raise CommandError(b"CLIENT_ERROR invalid mode for ms M token")
    elif cas is None or mode == b"E":
        entry = items.write(key, value, flags, exptime, _CONDITIONS[mode])
    else:
        entry = (items.set_stale if b"I" in options else items.cas)(key, value, flags, exptime, cas)
    return () if command.is_quiet else _respond(command, _numbers(items, command, entry))


def _delete(items: Items, command: Command, _: bytes) -> Reply:
    cas = command.numeric_options.get(b"C")
    if b"I" in command.options:
        items.make_stale(command.key, command.numeric_options.get(b"T"), cas)
    elif not items.delete(command.key, cas):
        return (_CODES[NOT_FOUND], _returned(command), b"\r\n")
    return () if command.is_quiet else _respond(command)


def _add(items: Items, command: Command, _: bytes) -> Reply:
    key, numeric_options = command.key, command.numeric_options
    sign = _SIGNS.get(command.options.get(b"M", b"I"))
    if sign is None:
        raise CommandError(b"CLIENT_ERROR invalid mode for ma M token")
    is_new = False
    try:
        amount = sign * numeric_options.get(b"D", 1)
        number = items.add(key, amount, numeric_options.get(b"C"), shows_cas=b"c" in command.options)
        entry = items.find(key)
    except CommandError as error:
        if error.reply != NOT_FOUND or b"N" not in numeric_options:
            raise
        number, is_new = numeric_options.get(b"J", 0), True
        entry = items.write(key, b"%d" % number, _NO_CLIENT_FLAGS, numeric_options[b"N"], is_absent)
    numbers = _numbers(items, command, entry) if entry else {}
    if entry:
        _touch(items, command, entry, numbers, is_new)
    return () if command.is_quiet and not is_new else _respond(command, numbers, b"%d" % number)


def _respond(
    command: Command, numbers: Mapping[bytes, int] = {}, value: bytes | None = None, state: bytes = b""
) -> Reply:
    """Returns the success reply of a meta command: VA with the value if the client asked for it (`v`), or else HD.

    `numbers` has the values of the numeric reply flags, by letter. `state` has the flags that are sent unasked: W (this
    client should recompute the value), Z (another client does) and X (the value is stale).
    """
    returned = _returned(command, numbers) + state
    if value is None or b"v" not in command.options:
        return (b"HD", returned, b"\r\n")
    return (b"VA %d%b\r\n" % (len(value), returned), value, b"\r\n")


def _numbers(items: Items, command: Command, entry: Entry) -> dict[bytes, int]:
    """Returns the value of each numeric reply flag that the command asks for, such as `t` for the TTL, by letter."""
    wanted = _NUMBERS.keys() & command.options.keys()
    return {letter: int(_NUMBERS[letter](items, command.key, entry)) for letter in wanted}


def _returned(command: Command, numbers: Mapping[bytes, int] = {}) -> bytes:
    """Encodes the flags that a meta command asks to get back in its reply.

    These are the client's opaque token, the key, and the values in `numbers`, such as the TTL, by flag letter.
    """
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


def change(items: Items, command: Command, value: bytes) -> Reply:
    """Handles the meta commands set (`ms`), delete (`md`) and arithmetic (`ma`).

    A failure raises CommandError with a two-letter reply code, such as NF for NOT_FOUND.
    """
    try:
        return _CHANGES[command.name](items, command, value)
    except WriteRefused as error:
        code = _CODES.get(error_reply(error))
        if code is None:
            raise
        raise CommandError(code + _returned(command, {b"c": 0} if command.name == b"ms" else {})) from None
