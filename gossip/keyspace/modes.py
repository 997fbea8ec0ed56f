"""How a command runs: its *mode*. The command's effect and the client's wait setting choose it, by `modes_for`.

An effect says what a command may do to its keys, by its arguments. A mode says how the executor keeps it from colliding
with other commands. `Executor._mode_of` has the cases in which the keys' values decide, too.
"""

from dataclasses import dataclass

from gossip.atomic.errors import AtomicFailed, KeysChanging, TooManyKeys
from gossip.keyspace.effect import ATOMIC, CHECKED, CONDITIONAL, IN_PLACE, INCREMENT, Effect
from gossip.store.errors import StoreDraining


@dataclass(frozen=True, eq=False, slots=True)
class Mode:
    """A way to run a command. Compare with `is`."""

    name: str
    reserves: bool = False
    """Whether the command runs on a draft, with its keys reserved at all nodes."""
    falls_back_on: tuple[type[Exception], ...] = (AtomicFailed, StoreDraining)
    """The failures of its job after which the command runs on the local replica instead."""
    needs_draft: bool = False
    """Whether the command would be wrong without a draft, even at a node without peers."""


AT_ONCE = Mode("on the local replica, at once")
WHEN_FREE = Mode("on the local replica; blocks while its keys are reserved")
QUEUED_IF_BUSY = Mode("on the local replica; becomes a job if its keys are reserved")
RESERVED_IF_POSSIBLE = Mode("reserves its keys, or falls back", reserves=True)
RESERVED_IF_SMALL = Mode(
    "reserves its keys, unless they are too many",
    reserves=True,
    falls_back_on=(TooManyKeys, KeysChanging),
    needs_draft=True,
)
RESERVED = Mode("reserves its keys, or fails", reserves=True, falls_back_on=(), needs_draft=True)

# A hot key is hardly ever free, so a client that waits for all pods queues for it. Other clients block instead, because
# their reservations would turn the other nodes' changes into jobs, too.
# fmt: off
_TABLE = {
    # effect      wait is a number  wait is all or majority
    IN_PLACE:    (WHEN_FREE,        QUEUED_IF_BUSY),
    INCREMENT:   (WHEN_FREE,        RESERVED_IF_POSSIBLE),
    CHECKED:     (WHEN_FREE,        RESERVED_IF_POSSIBLE),
    CONDITIONAL: (WHEN_FREE,        RESERVED_IF_SMALL),
    ATOMIC:      (RESERVED,         RESERVED),
}
# fmt: on
_BY_WAIT = [{effect: _TABLE[effect][i] if effect in _TABLE else AT_ONCE for effect in Effect} for i in (0, 1)]
_WITH_LOCAL_COUNTERS = [{**modes, INCREMENT: WHEN_FREE} for modes in _BY_WAIT]


def modes_for(has_one_winner: bool, atomic_counters: bool) -> dict[Effect, Mode]:
    """Returns the mode of each effect, for a client that waits for `all` or `majority`, or for one that doesn't."""
    return (_BY_WAIT if atomic_counters else _WITH_LOCAL_COUNTERS)[has_one_winner]
