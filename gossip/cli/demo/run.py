"""The demo's main loop: polls the nodes, writes test keys, displays their replication, and runs the user's commands.

On a terminal, the demo shows a table that is redrawn in place; elsewhere, it prints lines of text.
"""

import math
import os
import random
import re
import shutil
import signal
import sys
import threading
import time
from argparse import ArgumentTypeError
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple, override

from gossip.cli import DONE, FAILED, fail, write_line
from gossip.cli.client_commands import NewParser, duration
from gossip.cli.demo.nodes import ENDED, GREETING, KILLED, STARTING, UP, DemoNode, running_nodes
from gossip.client import GossipcarError

HINT = "Type kill 3, start 3, help or quit, and press Enter."

_HEADINGS = ("node", "HTTP and status page", "Redis port", "state", "keys", "last write", GREETING)
_ALIGNED_RIGHT = ("node", "keys")
_MAX_DEMO_NODES = 50
"""Maximum for `demo --nodes`: each node takes about 40 MiB, and the table of nodes should fit on a screen."""
_MAX_MESSAGES = 6
"""Number of recent status messages that the terminal display shows below the table of nodes. With 5 nodes, the whole
display fits into 80 columns and 24 lines."""

_CLEAR_SCREEN, _CLEAR_BELOW, _CLEAR_LINE = "\x1b[2J", "\x1b[J", "\x1b[K"
_SAVE_CURSOR, _RESTORE_CURSOR, _MOVE_TO = "\x1b7", "\x1b8", "\x1b[{};1H"

_REFRESH_SECONDS = 0.2
"""Seconds that the main loop waits for user input between two updates of the display."""
_START_SECONDS = 30.0
"""Seconds to wait for all nodes to start, before the demo exits with an error."""

_FIRST_WRITE_SECONDS = 1.0
"""Seconds between the start of the last node and the demo's first write. Nodes need a second to retry peers that were
not up yet."""
_WRITE_SECONDS = 2.0
_POLL_SECONDS = 0.3
"""Seconds after a write during which the demo polls the other nodes in a tight loop, to measure replication lag."""
_WRITE_TIMEOUT = 10.0
"""Seconds after which the demo stops waiting for a write to reach all nodes."""

_QUIT = "q"


class Row(NamedTuple):
    """One node's row in the demo's table, as text."""

    node: str
    url: str
    redis_port: str
    state: str
    keys: str = "-"
    last_write: str = "-"
    greeting: str = "-"


def format_table(rows: Sequence[Row]) -> list[str]:
    """Returns the lines of the demo's table of nodes, with column headings."""
    columns = []
    for cells in zip(_HEADINGS, *rows, strict=True):
        pad = str.rjust if cells[0] in _ALIGNED_RIGHT else str.ljust
        columns.append([pad(cell, max(map(len, cells))) for cell in cells])
    return ["  ".join(line).rstrip() for line in zip(*columns, strict=True)]


def _introduction(nodes: Sequence[DemoNode]) -> list[str]:
    """Returns the lines that invite the user to write at one node and to read at another."""
    first, second = nodes[:2]
    return [
        "These nodes share one map. In another terminal, write at node 1, read at node 2:",
        f"  redis-cli -p {first.redis_port} set {GREETING} hello",
        f"  curl {second.url}/map/{GREETING}",
        "Open a node's HTTP address in a browser to see its status page.",
    ]


def _help(nodes: Sequence[DemoNode]) -> list[str]:
    """Returns the reply to `help`, in at most `_MAX_MESSAGES` lines."""
    return [
        "kill N    kills node N, as a crash would; the other nodes keep the map",
        "start N   starts node N again; it copies the map from its peers",
        "quit      stops all nodes and ends the demo",
        "last write: replication lag of a key that the demo writes every 2 seconds",
        f"Write over HTTP: curl -X PUT -d hello {nodes[0].url}/map/{GREETING}",
        f"memcached ports: {', '.join(str(node.memcached_port) for node in nodes)}",
    ]


class Lines:
    """The demo's display when standard output is not a terminal: prints each message as a line, and draws no table."""

    def introduce(self, nodes: Sequence[DemoNode]) -> None:
        """Shows example commands and the addresses of each node. Call this once all nodes are up."""
        addresses = [f"node {node.number}: {node.url} {node.redis_url}" for node in nodes]
        for line in (*_introduction(nodes), *addresses, HINT):
            write_line(line)

    def show_help(self, lines: Sequence[str]) -> None:
        """Shows the reply to the command `help`."""
        for line in lines:
            write_line(line)

    def hide_help(self) -> None:
        """Shows the status messages again, if the help has covered them."""

    def say(self, message: str) -> None:
        """Shows a status message to the user."""
        write_line(message)

    def draw(self, rows: Sequence[Row], typed: bool) -> None:
        """Redraws the table of nodes; this display has none.

        `typed` is whether the user entered a line since the last call.
        """


class Screen(Lines):
    """The terminal display: the table of nodes, the latest messages, and a prompt that redrawing preserves."""

    def __init__(self) -> None:
        self._messages: deque[str] = deque(maxlen=_MAX_MESSAGES)
        self._drawn = False
        self._introduction: Sequence[str] = ()
        self._help: Sequence[str] = ()
        """The help, while it takes the place of the messages, which would otherwise push it off the screen."""

    @override
    def introduce(self, nodes: Sequence[DemoNode]) -> None:
        self._introduction = _introduction(nodes)
        self._drawn = False  # the introduction moves the prompt down

    @override
    def show_help(self, lines: Sequence[str]) -> None:
        self._help = lines

    @override
    def hide_help(self) -> None:
        self._help = ()

    @override
    def say(self, message: str) -> None:
        self._messages.append(message)

    @override
    def draw(self, rows: Sequence[Row], typed: bool) -> None:
        messages = self._help or self._messages
        blank = [""] * (_MAX_MESSAGES - len(messages))
        hint = "Press Enter to close the help." if self._help else HINT
        lines = [*self._introduction, "", *format_table(rows), "", *messages, *blank, "", hint]
        width = shutil.get_terminal_size().columns
        table = "".join(f"{_MOVE_TO.format(row)}{line[:width]}{_CLEAR_LINE}" for row, line in enumerate(lines, 1))
        prompt = f"{_MOVE_TO.format(len(lines) + 1)}{_CLEAR_BELOW}> "
        if not self._drawn:
            write_line(f"{_CLEAR_SCREEN}{table}{prompt}", end="")
        else:
            write_line(f"{table}{prompt}" if typed else f"{_SAVE_CURSOR}{table}{_RESTORE_CURSOR}", end="")
        self._drawn = True


def declare_demo(new_parser: NewParser) -> None:
    """Declares `gossipcar demo`."""
    text = (
        "Start a cluster on this machine, write to it every few seconds, and show how the writes replicate. Each node "
        "has a Redis port, a memcached port, and a client port with a status page. Type help and Enter for the demo's "
        "commands."
    )
    command = new_parser(text, "0 done; 2 wrong usage; 4 a node did not start")
    command.add_argument("--nodes", metavar="N", type=_node_count, default=5, help="number of nodes, 5 by default")
    command.add_argument("--seconds", metavar="SECONDS", type=duration, help="quit after this time")
    command.set_defaults(execute=lambda args: run_demo(args.nodes, args.seconds))


def _node_count(argument: str) -> int:
    if not (argument.isascii() and argument.isdecimal() and 2 <= int(argument) <= _MAX_DEMO_NODES):
        raise ArgumentTypeError(f"{argument!r} must be a whole number from 2 to {_MAX_DEMO_NODES}")
    return int(argument)


def run_demo(count: int, seconds: float | None) -> int:
    """Runs the demo with `count` nodes until Ctrl-C, SIGTERM or `q`, or until `seconds` have passed.

    Returns the exit status.
    """
    typed: SimpleQueue[str] = SimpleQueue()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: typed.put(_QUIT))
    threading.Thread(target=_read_input, args=(typed,), name="typed", daemon=True).start()
    end = time.monotonic() + (seconds or math.inf)
    is_terminal = sys.stdout is not None and sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb"
    try:
        with running_nodes(count) as nodes:
            demo = Demo(nodes, Screen() if is_terminal else Lines())
            while demo.is_running and time.monotonic() < end:
                demo.update()
                with suppress(Empty):
                    demo.run_command(typed.get(timeout=_REFRESH_SECONDS))
    except NodeNotStarted as error:
        return fail(str(error), FAILED)
    return DONE


def _read_input(typed: SimpleQueue[str]) -> None:
    """Puts each line of standard input into the queue `typed`.

    Runs in a thread, because not every kind of input can be polled.
    """
    # If standard input is closed or unreadable, the demo keeps running without user commands.
    with suppress(OSError, ValueError):
        for line in sys.stdin or ():
            typed.put(line)


class NodeNotStarted(Exception):
    """A node of the demo did not start. The message says why."""


class Write:
    """A test key that the demo wrote at one node, and the replication lag with which it reached each other node."""

    def __init__(self, number: int, node: DemoNode, nodes: Sequence[DemoNode]) -> None:
        """Writes the key `demo/<number>` at `node`, and starts timing its replication to `nodes`.

        Raises GossipcarError.
        """
        self.number = number
        self.node = node
        self.time = time.monotonic()
        self._others = [other for other in nodes if other is not node and other.state == UP]
        self._seconds: dict[int, float] = {}
        """Seconds from the write until the key was readable at each other node, by node number."""
        self._key = f"demo/{number}"
        node.client.put(self._key, f"written at node {node.number}")

    @property
    def missing_at(self) -> list[DemoNode]:
        """The running nodes at which the written key has not been seen yet."""
        return [node for node in self._others if node.state == UP and node.number not in self._seconds]

    @property
    def is_finished(self) -> bool:
        """Whether the write has reached all running nodes, or the demo has given up waiting for it."""
        return not self.missing_at or time.monotonic() - self.time >= _WRITE_TIMEOUT

    def poll(self) -> None:
        """Reads the written key at each node that lacks it, and records when the key appears.

        Polls in a loop shortly after the write, to measure replication lag precisely, and later once per call.
        """
        while True:
            for node in self.missing_at:
                with suppress(GossipcarError):
                    if node.client.get(self._key) is not None:
                        self._seconds[node.number] = time.monotonic() - self.time
            if not self.missing_at or time.monotonic() - self.time >= _POLL_SECONDS:
                return
            # Sleep briefly, so that polling does not take the CPU away from the nodes.
            time.sleep(0.001)

    def status_at(self, node: DemoNode) -> str:
        """Returns the "last write" cell for `node` in the demo's table of nodes, such as the replication lag."""
        if node is self.node:
            return "wrote it"
        if node.number in self._seconds:
            return _milliseconds(self._seconds[node.number])
        return "not yet" if node in self.missing_at else "-"

    @override
    def __str__(self) -> str:
        write = f"write {self.number} at node {self.node.number}"
        if self.missing_at:
            numbers = ", ".join(str(node.number) for node in self.missing_at)
            return f"{write} has not reached node {numbers} after {_milliseconds(time.monotonic() - self.time)}"
        if not self._seconds:
            return f"{write} had no other node to reach"
        return f"{write} reached all {len(self._seconds) + 1} nodes after {_milliseconds(max(self._seconds.values()))}"


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:,.0f} ms"


class Demo:
    """The state of the running demo: its nodes, its latest test write, and the messages that it has already shown."""

    def __init__(self, nodes: Sequence[DemoNode], display: Lines) -> None:
        self.is_running = True
        self._nodes = nodes
        self._display = display
        self._start_deadline = time.monotonic() + _START_SECONDS
        self._all_started = False
        self._next_write = 0.0
        self._write: Write | None = None
        """The most recent test write, whose replication lag the table shows; None before the first."""
        self._replicating: Write | None = None
        """The latest test write until it has reached all nodes; otherwise None. Meanwhile no new write begins."""
        self._sync_status = ""
        self._greeting: str | None = None
        self._typed = False

    def update(self) -> None:
        """Polls the nodes, makes a test write if one is due, and redraws the display. Raises NodeNotStarted."""
        for node in self._nodes:
            self._refresh(node)
        if self._all_started:
            self._update_write()
            self._report_sync()
            self._report_greeting()
        else:
            self._await_start()
        self._display.draw([self._row(node) for node in self._nodes], self._typed)
        self._typed = False

    def run_command(self, line: str) -> None:
        """Runs a line that the user typed: `kill <node number>`, `start <node number>`, `help` or `quit`."""
        self._typed = True
        self._display.hide_help()
        typed = re.fullmatch(r"([a-z]*)\s*(?:node\s*)?([0-9]*)", line.strip().lower())
        word, number = typed.groups() if typed else ("", "")
        if word in (_QUIT, "quit", "exit"):
            self.is_running = False
        elif word in ("h", "help") or line.strip() == "?":
            self._display.show_help(_help(self._nodes))
        elif word in ("k", "kill", "r", "restart", "start"):
            self._kill_or_start(word, number)
        elif line.strip():
            self._display.say(f"unknown command {line.strip()!r}. {HINT}")

    def _kill_or_start(self, word: str, number: str) -> None:
        """Kills or starts the node with the typed `number`, or says why not."""
        node = next((node for node in self._nodes if str(node.number) == number.lstrip("0")), None)
        kills = word in ("k", "kill")
        if node is None:
            problem = f"there is no node {number}" if number else "say which node"
            self._display.say(f"{problem}: type {word} and a number from 1 to {len(self._nodes)}")
        elif not self._all_started:
            self._display.say("the nodes are still starting; try again in a moment")
        elif node.state in (KILLED, ENDED):
            if kills:
                self._display.say(f"node {node.number} is not running; start {node.number} starts it")
            else:
                node.start()
        elif kills:
            node.kill()
            self._display.say(f"node {node.number} was killed")
        else:
            self._display.say(f"node {node.number} is running already; kill {node.number} kills it")

    def _refresh(self, node: DemoNode) -> None:
        before = node.state
        node.refresh()
        if not self._all_started or node.state == before:
            return
        if node.state == UP:
            self._display.say(f"node {node.number} is up again")
        elif node.state == ENDED:
            self._display.say(f"node {node.number} stopped unexpectedly: {node.last_log_line}")

    def _await_start(self) -> None:
        missing = [node for node in self._nodes if node.state != UP]
        ended = [node for node in missing if node.state == ENDED]
        if not missing:
            self._display.introduce(self._nodes)
            self._all_started = True
            self._next_write = time.monotonic() + _FIRST_WRITE_SECONDS
        elif ended or time.monotonic() > self._start_deadline:
            node = (ended or missing)[0]
            raise NodeNotStarted(f"node {node.number} did not start: {node.last_log_line}")

    def _update_write(self) -> None:
        up = [node for node in self._nodes if node.state == UP]
        if up and not self._replicating and time.monotonic() >= self._next_write:
            # If the demo's test write fails, the next iteration of the main loop tries again.
            with suppress(GossipcarError):
                number = self._write.number + 1 if self._write else 1
                self._write = self._replicating = Write(number, random.choice(up), self._nodes)
                self._next_write = self._write.time + _WRITE_SECONDS
        if self._replicating:
            self._replicating.poll()
            if self._replicating.is_finished:
                self._display.say(str(self._replicating))
                self._replicating = None

    def _report_sync(self) -> None:
        up = [node for node in self._nodes if node.state in (STARTING, UP)]
        synced = sum(map(self._is_in_sync, up))
        nodes = f"all {len(up)} nodes" if synced == len(up) else f"{synced} of {len(up)} nodes"
        status = f"{nodes} in sync" if up else "no node is up"
        if status != self._sync_status:
            self._display.say(status)
            self._sync_status = status

    def _report_greeting(self) -> None:
        """Shows a message when a new value of the key `greeting` has replicated to all responding nodes."""
        up = [node for node in self._nodes if node.stats]
        greetings = {node.greeting for node in up}
        if len(greetings) == 1 and greetings != {self._greeting}:
            (self._greeting,) = greetings
            if self._greeting is not None:
                self._display.say(f"{GREETING}={self._greeting} is at all {len(up)} nodes")

    def _is_in_sync(self, node: DemoNode) -> bool:
        """Returns whether a node says that it is in sync with a peer, or is the only node that responds.

        An equal root hash counts, too, because it shows at once what the node learns only at its next sync.
        """
        if node.stats is None:
            return False
        others = {other.stats["fingerprint"] for other in self._nodes if other.stats and other is not node}
        return "in sync" in node.peer_states or not others or node.stats["fingerprint"] in others

    def _row(self, node: DemoNode) -> Row:
        row = Row(str(node.number), node.url, str(node.redis_port), node.state)
        if node.state != UP:
            return row
        row = row._replace(last_write=self._write.status_at(node) if self._write else "-")
        if not node.stats:
            return row._replace(state="silent")
        not_in_sync = "differs" if "different" in node.peer_states else "syncing"
        state = "in sync" if self._is_in_sync(node) else not_in_sync
        return row._replace(state=state, keys=node.stats["entries"], greeting=node.greeting or "-")
