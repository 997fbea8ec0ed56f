"""Runs a command sequence against the nodes and against Redis, and shrinks the sequence if the results differ.

Each pod has one connection to its node and one to Redis, so both sides keep the same `SELECT`, `MULTI` and `HELLO`.
"""

import reprlib
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import count, groupby, pairwise

from tests.compat.redis.sequences import (
    DATABASES,
    LARGE,
    OVERSIZED,
    PODS,
    SHORT,
    STATE_READS,
    UNIX_TIMES,
    Command,
    Key,
    Step,
    Wait,
)
from tests.support.nodes import wait_until
from tests.support.resp import Client, Servers, connected, encode

SHORT_SECONDS = (0.06, 0.5, 3.0, 15.0)
"""The TTLs, in seconds, that replace the placeholder `SHORT`. If a run finds a difference but was too slow for its TTL,
it is repeated with the next longer TTL."""
ACK_SECONDS = 1.0
"""Seconds that a write waits for acks. After a slower write, another pod may rightly return the old value."""
SHRINK_SECONDS = 30.0

_TIME_UNITS = {"TTL": 1, "EXPIRETIME": 1, "PTTL": 1000, "PEXPIRETIME": 1000}
_UNORDERED = ("KEYS", "SMEMBERS", "SUNION", "SINTER", "SDIFF", "SPOP")
_RANDOM = ("SRANDMEMBER", "HRANDFIELD")
_ESCAPES = {ord("\n"): b"\\n", ord("\r"): b"\\r", ord("\t"): b"\\t", ord('"'): b'\\"', ord("\\"): b"\\\\"}

_runs = count()
_brief = reprlib.Repr()
_brief.maxstring = _brief.maxother = 100
_brief.maxlist = 12


class Difference(Exception):
    """The nodes' replies or final state differ from those of Redis."""


def find_difference(steps: Sequence[Step], servers: Servers, reference: Servers) -> str | None:
    """Returns the first difference from Redis in the replies or in the final state, if there is one."""
    for short_seconds in SHORT_SECONDS:
        with ExitStack() as stack:
            run = _Run(stack, servers, reference, short_seconds)
            try:
                run.play(steps)
            except Difference as difference:
                if not run.was_slow or short_seconds == SHORT_SECONDS[-1]:
                    return str(difference)
            else:
                break
    return None


def shrink(steps: Sequence[Step], difference: str, servers: Servers, reference: Servers) -> tuple[list[Step], str]:
    """Returns a shorter and plainer sequence that still differs, and its difference."""
    steps, deadline = [*steps], time.monotonic() + SHRINK_SECONDS

    def adopt(candidate: list[Step]) -> bool:
        nonlocal steps, difference
        found = time.monotonic() < deadline and find_difference(candidate, servers, reference)
        if found:
            steps, difference = candidate, found
        return bool(found)

    for key in _keys_of(steps):
        if f"'{key}:" in difference:  # the difference names this key, so try dropping the steps on other keys
            adopt([step for step in steps if key in _keys_of([step]) or not _keys_of([step])])
    size = len(steps)
    while size > 1:
        size = (size + 1) // 2
        for start in reversed(range(0, len(steps), size)):
            adopt(steps[:start] + steps[start + size :])
    for index, step in enumerate(steps):
        if isinstance(step, Command) and (step.cuts or step.quotes):
            adopt([*steps[:index], step._replace(cuts=(), quotes=()), *steps[index + 1 :]])
    return steps, difference


def describe(steps: Sequence[Step]) -> str:
    """Returns one line for each command. `+` marks a command that is pipelined after the previous one."""
    lines = []
    for group in _pipelines(steps):
        for index, step in enumerate(group):
            if isinstance(step, Wait):
                lines.append(f"wait until {SHORT} has passed" + (f", and {step.seconds:g} s more" * bool(step.seconds)))
                continue
            args = [arg.encode() for arg in step.args]
            shown = (
                f"inline {_inline(args, step.quotes)!r}" if step.quotes else _inline(args, [""] * len(args)).decode()
            )
            cuts = f"  (cut at {', '.join(f'{cut:.0%}' for cut in step.cuts)}; pauses of {step.pause:g} s)"
            lines.append(f"{'     +' if index else f'pod {step.pod}:'} {shown.rstrip()}{cuts * bool(step.cuts)}")
    return "\n".join(lines)


def empty(servers: Servers) -> None:
    """Deletes all keys, and waits until no pod has any."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(port)) for port in servers.ports]
        listing = [args for database in DATABASES for args in (("SELECT", database), ("KEYS", "*"))]

        def flush() -> bool:
            remaining = [client for client in clients if any(client.pipeline(listing)[1::2])]
            return not remaining or remaining[0].ask("FLUSHALL") != "+OK"

        wait_until(flush, what="empty databases", pause=0)


class _Map(list):
    """A RESP3 map, as alternating keys and values."""


class _Set(list):
    """A RESP3 set."""


class _Connection(Client):
    nulls = ()  # nulls stay undecoded, so that the comparison tells RESP2's from RESP3's

    def __init__(self, stack: ExitStack, port: int) -> None:
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=20))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().__init__(stack.enter_context(self.socket.makefile("rwb")))

    def read(self) -> object:
        kind = {b"%": _Map, b"~": _Set}.get(self.stream.peek(1)[:1])
        return kind(super().read()) if kind else super().read()


class _Run:
    """One run of a sequence, on new connections and new keys."""

    def __init__(self, stack: ExitStack, servers: Servers, reference: Servers, short_seconds: float) -> None:
        empty(servers)
        empty(reference)
        self._is_redis = servers.is_redis
        self._tested = [_Connection(stack, port) for port in servers.ports]
        self._reference = [_Connection(stack, port) for port in reference.ports]
        self._queued: list[list[Command]] = [[] for _ in PODS]
        """The commands that each pod has sent since MULTI."""
        self._suffix = f":{next(_runs)}"
        self._short_seconds = short_seconds
        self._started = time.monotonic()
        self._first_expiry = self._last_expiry = 0.0
        """The earliest and the latest monotonic time at which a `SHORT` TTL set since the last `Wait` expires; 0 if no
        such TTL was set."""
        self.was_slow = False
        """Whether a `SHORT` TTL may have passed before its `Wait`, a write may have missed its acks, or a read may have
        overtaken a renewal."""

    def play(self, steps: Sequence[Step]) -> None:
        """Runs the steps on the nodes and on Redis, then compares all keys. Raises Difference at the first mismatch."""
        for group in _pipelines([*steps, Wait()]):
            if isinstance(group[0], Wait):
                self._wait(group[0].seconds)
            else:
                self._compare(group)
        keys = _keys_of(steps)
        reads = [*((name, key, *rest) for key in keys for name, *rest in STATE_READS), ("KEYS", "*"), ("DBSIZE",)]
        for pod in PODS:
            commands = [("RESET",), *(args for number in DATABASES for args in (("SELECT", number), *reads))]
            self._compare([Command(pod, 0, args) for args in commands], "at the end, ")
            self._compare_scan(pod, [(), ("TYPE", "hash"), ("TYPE", "SET")][pod])

    def _wait(self, seconds: float) -> None:
        if self._last_expiry:
            time.sleep(max(0, self._last_expiry - time.monotonic()) + seconds)
        self._first_expiry = self._last_expiry = 0.0

    def _compare(self, commands: Sequence[Command], when: str = "") -> None:
        pod, started = commands[0].pod, time.monotonic()
        expected = self._exchange(self._reference[pod], commands, is_redis=True)
        try:
            actual = self._exchange(self._tested[pod], commands, self._is_redis)
        except (OSError, ValueError) as error:
            raise Difference(f"{when}pod {pod} gave no valid replies: {error!r}") from error
        ended = time.monotonic()
        if any(SHORT in command.args for command in (*commands, *self._queued[pod])):
            self._first_expiry = self._first_expiry or started + self._short_seconds - 0.002  # Redis counts in ms
            self._last_expiry = ended + self._short_seconds + 0.002
        self.was_slow |= ended - started >= ACK_SECONDS or 0 < self._first_expiry <= ended
        for command, reply, expected_reply in zip(commands, actual, expected, strict=True):
            self._compare_reply(command, reply, expected_reply, when)

    def _compare_reply(self, command: Command, reply: object, expected_reply: object, when: str) -> None:
        name, queued = command.args[0].upper(), self._queued[command.pod]
        if expected_reply == "+QUEUED":
            queued.append(command)
        elif name in ("EXEC", "DISCARD", "RESET"):
            self._queued[command.pod] = []
            if isinstance(expected_reply, list) and isinstance(reply, list) and len(reply) == len(expected_reply):
                for inner in zip(queued, reply, expected_reply, strict=True):
                    self._compare_reply(*inner, when="in EXEC, ")
                return
        if not self._agree(command, reply, expected_reply):
            self.was_slow |= _may_lack_renewal(name, reply, expected_reply)
            args = [arg + self._suffix if isinstance(arg, Key) else arg for arg in command.args]
            expected_reply = "one error" if OVERSIZED in args else _brief.repr(expected_reply)
            raise Difference(
                f"{when}pod {command.pod} answered {_brief.repr(args)} with {_brief.repr(reply)}, not {expected_reply}"
            )

    def _agree(self, command: Command, reply: object, expected_reply: object) -> bool:
        name = command.args[0].upper()
        if OVERSIZED in command.args:
            return isinstance(reply, str) and reply.startswith("-") and (self._is_redis or "too long" in reply)
        if type(reply) is not type(expected_reply):
            return False
        if name in _TIME_UNITS and isinstance(expected_reply, int) and expected_reply >= 0:
            unit = _TIME_UNITS[name]
            tolerance = (
                0 if str(expected_reply // unit) in UNIX_TIMES else (time.monotonic() - self._started + 1) * unit
            )
            return reply >= 0 and abs(reply - expected_reply) <= tolerance
        if name in _UNORDERED and isinstance(expected_reply, list):
            return sorted(reply) == sorted(expected_reply)
        if name == "SSCAN" and isinstance(expected_reply, list):
            return (reply[0], sorted(reply[1])) == (expected_reply[0], sorted(expected_reply[1]))
        if name in (*_RANDOM, "TIME") and isinstance(expected_reply, list):
            has_all = "100" in command.args
            return sorted(reply) == sorted(expected_reply) if has_all else len(reply) == len(expected_reply)
        if name == "HELLO" and isinstance(expected_reply, list):
            return reply[4:6] == expected_reply[4:6]  # only the RESP version; the other fields describe the server
        return reply == expected_reply or (name in (*_RANDOM, "RANDOMKEY") and isinstance(expected_reply, bytes))

    def _compare_scan(self, pod: int, options: Sequence[str]) -> None:
        client, cursor, found = self._tested[pod], None, set()
        client.ask("SELECT", 0)
        while cursor != b"0":
            cursor, keys = client.ask("SCAN", cursor or 0, "COUNT", 1000, *options)
            found.update(keys)
        _, (_, expected_reply) = self._reference[pod].pipeline([("SELECT", 0), ("SCAN", 0, "COUNT", 10**6, *options)])
        if found != {*expected_reply}:
            raise Difference(f"at the end, SCAN {options} at pod {pod} found {sorted(found)}, not {expected_reply}")

    def _exchange(self, connection: _Connection, commands: Sequence[Command], is_redis: bool) -> list[object]:
        packet = b""
        for command in commands:
            args = [*map(self._resolve, _for_redis(command.args) if is_redis else command.args)]
            raw = _inline(args, command.quotes) if len(command.quotes) == len(args) else encode(*args)
            cuts = () if connection in self._reference else command.cuts
            *pieces, rest = (raw[int(a * len(raw)) : int(b * len(raw))] for a, b in pairwise([0, *cuts, 1]))
            for piece in pieces:
                connection.socket.sendall(packet + piece)
                packet = b""
                time.sleep(command.pause)
            packet += rest
        connection.socket.sendall(packet)
        return [connection.read() for _ in commands]

    def _resolve(self, arg: str) -> bytes:
        """Returns the bytes to send for an argument: a key gets this run's suffix, and a placeholder its value."""
        if isinstance(arg, Key):
            return (arg + self._suffix).encode()
        if arg == SHORT:
            return b"%d" % (self._short_seconds * 1000)
        if arg == LARGE:
            return b"0123\r\n6789" * 7000
        if arg == OVERSIZED:
            lines = b"\r\nDEL %b\r\n%b" % (self._resolve(Key("a")), encode("INCR", self._resolve(Key("b"))))
            return (lines + b"x" * 1000) * 8400
        return arg.encode()


def _may_lack_renewal(name: str, reply: object, expected_reply: object) -> bool:
    """Returns whether a reply may be the TTL from before a renewal, which is answered before other pods have it."""
    are_ttls = name in _TIME_UNITS and isinstance(reply, int) and isinstance(expected_reply, int)
    return are_ttls and 0 < reply < expected_reply <= 2 * reply


def _for_redis(args: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the command that makes Redis do what is expected of a node."""
    if OVERSIZED in args:  # an unknown command also gets one error, aborts a transaction, and changes nothing
        return ("REFUSED",)
    if args == ("DBSIZE",):  # Redis's own count includes expired keys until it has noticed them
        return ("EVAL", "return #redis.call('KEYS', '*')", "0")
    return args


def _inline(args: Sequence[bytes], quotes: Sequence[str]) -> bytes:
    """Encodes an inline command. An argument gets double quotes if its preferred quoting can't represent it."""
    quoted = []
    for arg, quote in zip(args, quotes, strict=True):
        is_printable = all(byte >= 32 for byte in arg)
        if quote == "" and arg and is_printable and not {*arg} & {*b" '\""}:
            quoted.append(arg)
        elif quote == "'" and is_printable:
            quoted.append(b"'%b'" % arg.replace(b"'", b"\\'"))
        else:
            escaped = (_ESCAPES.get(byte, b"%c" % byte if 32 <= byte < 127 else b"\\x%02x" % byte) for byte in arg)
            quoted.append(b'"%b"' % b"".join(escaped))
    return b" ".join(quoted) + (b"\n" if quotes[0] else b"\r\n")


def _pipelines(steps: Sequence[Step]) -> Iterator[list[Step]]:
    return ([*group] for _, group in groupby(steps, lambda step: getattr(step, "pipeline", step)))


def _keys_of(steps: Sequence[Step]) -> list[Key]:
    return sorted({arg for step in steps for arg in getattr(step, "args", ()) if isinstance(arg, Key)})
