"""The states of a Redis or memcached connection, and the events that change them.

A connection is in one state of each of three groups. It begins in SERVING, EMPTY and ON_LOOP.

| group    | state     | the connection                                                                               |
| -------- | --------- | -------------------------------------------------------------------------------------------- |
| commands | IDLE      | has processed all input and sent all replies. Only here may a GET or SET take the fast path. |
|          | SERVING   | runs commands, or waits for the peers, a worker thread or the socket.                        |
|          | SHEDDING  | answers commands with an error instead of running them, because the client reads no replies. |
|          | CLOSING   | runs no more commands, and is closed once its replies are sent.                              |
| input    | EMPTY     | needs more bytes for its next command.                                                       |
|          | BUFFERED  | has bytes that may contain a complete command.                                               |
|          | DRAINING  | has such bytes, and the client has closed its side.                                          |
|          | ENDED     | has no input left, and the client has closed its side.                                       |
| thread   | ON_LOOP   | is served by the event loop, so it must not block.                                           |
|          | ON_WORKER | is served by a worker thread.                                                                |

An event that a state doesn't list is a bug. It raises KeyError, so the server logs it and closes the connection.
"""

from enum import IntEnum, auto


class State(IntEnum):
    """A state of a connection's commands, input or thread."""

    IDLE = auto()
    SERVING = auto()
    SHEDDING = auto()
    CLOSING = auto()

    EMPTY = auto()
    BUFFERED = auto()
    DRAINING = auto()
    ENDED = auto()

    ON_LOOP = auto()
    ON_WORKER = auto()


class Event(IntEnum):
    """A cause for a connection to change its state."""

    WORK = auto()
    """There is work that the fast path can't finish."""
    DONE = auto()
    """All input is processed, and all replies are sent."""
    STALL = auto()
    """The client has read nothing for too long, although its queue of replies is full."""
    RESUME = auto()
    """The errors for all commands that were shed are on their way to the client."""
    END = auto()
    """The client has quit, its input can't be parsed, or the server gives up on it."""

    DATA = auto()
    """Bytes have arrived."""
    PARSED = auto()
    """The bytes that have arrived contain no further command."""
    EOF = auto()
    """The client has closed its side."""

    HAND_OVER = auto()
    """A worker thread begins to serve the connection."""
    HAND_BACK = auto()
    """The worker thread is done."""


# Looking a member up in its enum is too slow for the fast path.
IDLE, SERVING, SHEDDING, CLOSING, EMPTY, BUFFERED, DRAINING, ENDED, ON_LOOP, ON_WORKER = State

TRANSITIONS: dict[State, dict[Event, State]] = {
    IDLE: {Event.WORK: SERVING, Event.END: CLOSING},
    SERVING: {Event.DONE: IDLE, Event.STALL: SHEDDING, Event.END: CLOSING},
    SHEDDING: {Event.DONE: IDLE, Event.RESUME: SERVING, Event.END: CLOSING},
    # The command that ends a connection may be on the fast path, or run just before a stall is noticed.
    CLOSING: {Event.WORK: CLOSING, Event.STALL: CLOSING, Event.END: CLOSING},
    EMPTY: {Event.DATA: BUFFERED, Event.EOF: ENDED},
    BUFFERED: {Event.DATA: BUFFERED, Event.PARSED: EMPTY, Event.EOF: DRAINING},
    DRAINING: {Event.PARSED: ENDED},
    ENDED: {},
    ON_LOOP: {Event.HAND_OVER: ON_WORKER},
    ON_WORKER: {Event.HAND_BACK: ON_LOOP},
}

HAS_COMMANDS = frozenset((BUFFERED, DRAINING))
"""The states of the input in which the parser may have a complete command."""
AT_EOF = frozenset((DRAINING, ENDED))
"""The states of the input in which no more bytes will arrive."""


class States:
    """The three states of one connection, which all its parts share."""

    __slots__ = ("commands", "input", "thread")

    def __init__(self) -> None:
        self.commands, self.input, self.thread = SERVING, EMPTY, ON_LOOP

    def on_commands(self, event: Event) -> None:
        self.commands = TRANSITIONS[self.commands][event]

    def on_input(self, event: Event) -> None:
        self.input = TRANSITIONS[self.input][event]

    def on_thread(self, event: Event) -> None:
        self.thread = TRANSITIONS[self.thread][event]
