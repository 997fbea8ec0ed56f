"""How a command uses the map (its effect), and its other traits. From these, `executor.py` decides how it runs."""

from collections.abc import Mapping
from enum import IntEnum, auto
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.entries.entry import Condition


class Effect(IntEnum):
    """How a command reads and writes the map, which decides how the executor runs it.

    Members are ordered by the coordination that they need. A transaction needs at least as much as each command.
    """

    NONE = auto()
    """The command doesn't use the map, as PING."""
    OVERWRITE = auto()
    """The command writes without regard to the stored values, as SET."""
    DELETE = auto()
    """The command deletes keys, as HTTP's DELETE. Before the bootstrap has ended, it assumes that they exist."""
    READ = auto()
    """The command only reads, as GET."""
    READ_WRITE = auto()
    """The command reads or lists keys, and writes. But no written value depends on a stored one, as with FLUSHDB."""
    IN_PLACE = auto()
    """The command changes a value's TTL, as EXPIRE. Such changes at several nodes converge."""
    INCREMENT = auto()
    """The command adds to a counter, as INCR. The sum converges, but the replies are unique only if it is atomic."""
    CHECKED = auto()
    """The command deletes a value or changes its TTL, and reports what it has found, as DEL and PERSIST.

    It works on the local replica, but is exact only if it is atomic.
    """
    CONDITIONAL = auto()
    """The write depends on the stored value, as with SET NX. The client's wait setting says whether it is atomic."""
    ATOMIC = auto()
    """A read-modify-write such as HSET, which would lose concurrent writes if it were not atomic."""


# Looking a member up in its enum is too slow for the fast paths.
NONE, OVERWRITE, DELETE, READ, READ_WRITE, IN_PLACE, INCREMENT, CHECKED, CONDITIONAL, ATOMIC = Effect


class Traits(NamedTuple):
    """The properties of a command beyond its effect."""

    is_script: bool = False
    """Whether the command runs a client's code."""
    is_transaction: bool = False
    """Whether the command is a transaction. On the local replica, its capacity check uses upper bounds of sizes."""
    uses_all_keys: bool = False
    """Whether the command must be isolated on all keys, not only its own, as a transaction with DBSIZE."""
    shows_version: bool = False
    """Whether the reply may have the version of a value: an ETag or a CAS ID."""
    is_quiet: bool = False
    """Whether the client reads no reply to a success, as with memcached's `noreply`."""
    changes_session: bool = False
    """Whether the client's next command may depend on the result, as on a SELECT within a transaction."""
    held_bytes: int = 0
    """Memory that the command holds until it is answered, beyond its own arguments: the commands of a transaction."""
    new_expiries: Mapping[bytes, UnixMicros] | None = None
    """The expiry that the command gives each key, if it writes nothing else, and no option can refuse an extension."""
    refused_if: Condition | None = None
    """If this holds for the entry of any key, the command writes nothing, and its reply says only that, as with SET NX.

    A command that would just have nothing to do, as SADD or SET XX, has none: if a lagging replica were wrong about
    that, a write would be lost in silence.
    """


PLAIN, SCRIPT, SHOWS_VERSION = Traits(), Traits(is_script=True), Traits(shows_version=True)
