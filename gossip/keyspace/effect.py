"""The effects that a front end can name for a command. `executor.py` decides what follows from each."""

from enum import IntEnum, auto


class Effect(IntEnum):
    """How a command reads and writes the map, which decides how the executor runs it.

    Members are ordered by the coordination that they need. A transaction needs at least as much as each command.
    """

    NONE = auto()
    """The command doesn't use the map, as PING."""
    OVERWRITE = auto()
    """The command writes without regard to the stored values, as SET."""
    READ = auto()
    """The reply depends on the stored values, but no written value does, as with GET."""
    IN_PLACE = auto()
    """The command changes a value's TTL, as EXPIRE. Such changes at several nodes converge."""
    INCREMENT = auto()
    """The command adds to a counter, as INCR. The sum converges, but the replies are unique only if it is atomic."""
    CHECKED = auto()
    """The command deletes a value or changes its TTL, and reports what it has found, as DEL and PERSIST.

    It works on the local replica, but is exact only if it is atomic. Writes of a few keys get this effect, too.
    """
    CONDITIONAL = auto()
    """The write depends on the stored value, as with SET NX. The client's wait setting says whether it is atomic."""
    ATOMIC = auto()
    """A read-modify-write such as HSET, which would lose concurrent writes if it were not atomic."""


# Looking a member up in its enum is too slow for the fast paths.
NONE, OVERWRITE, READ, IN_PLACE, INCREMENT, CHECKED, CONDITIONAL, ATOMIC = Effect
