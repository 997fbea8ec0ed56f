"""The states of a Redis or memcached connection, and the events that change them.

| state    | the connection                                                                                  |
| -------- | ----------------------------------------------------------------------------------------------- |
| IDLE     | has processed all input and sent all replies. Only here may a GET or SET take the fast path.    |
| SERVING  | runs commands, or waits for the peers, a worker thread or the socket.                           |
| SHEDDING | answers commands with an error instead of running them, because the client reads no replies.    |
| CLOSING  | runs no more commands, and is closed once its replies are sent.                                 |

A connection begins in SERVING. An event that a state doesn't list leaves it unchanged.
"""

from enum import IntEnum, auto


class State(IntEnum):
    """The state of a connection, which decides whether its client's next command is run, refused or ignored."""

    IDLE = auto()
    SERVING = auto()
    SHEDDING = auto()
    CLOSING = auto()


class Event(IntEnum):
    """A cause for a connection to change its state."""

    WORK = auto()
    """There is work that the fast path can't finish."""
    DONE = auto()
    """All input is processed, and all replies are sent."""
    STALL = auto()
    """The client has read nothing for too long, although its queue of replies is full."""
    CATCH_UP = auto()
    """The errors for all commands that were shed are on their way to the client."""
    END = auto()
    """The client has quit, its input can't be parsed, or the server gives up on it."""


# Looking a member up in its enum is too slow for the fast path.
IDLE, SERVING, SHEDDING, CLOSING = State

TRANSITIONS: dict[State, dict[Event, State]] = {
    IDLE: {Event.WORK: SERVING, Event.END: CLOSING},
    SERVING: {Event.DONE: IDLE, Event.STALL: SHEDDING, Event.END: CLOSING},
    SHEDDING: {Event.CATCH_UP: SERVING, Event.END: CLOSING},
    CLOSING: {},
}
