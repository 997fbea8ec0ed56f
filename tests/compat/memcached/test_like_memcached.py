"""A node gives the same replies as memcached to any sequence of valid commands.

The generated commands avoid these known differences:

- If a line is refused that names the length of a value, memcached may run the lines of the value as commands.
- `ms` with a condition and a value over the limit deletes the old value in memcached. `ms` with `I` and a wrong cas ID
  stores a stale value here, but memcached refuses it if the ID is greater than the current one.
- Values that expire after 2038 may be gone at once in memcached. Here, they live for 30 years at most.
- `decr` to a number with fewer digits adds spaces to it in memcached.
- `mg` with `l` may not know of the last reads here. With `k`, it returns the key as the command names it.
- If `mg` or `ma` has both `N` and `T`, `T` counts for a new value here, and the last one of them in memcached.
- `cache_memlimit` does nothing here.
"""

import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.nodes import RunningNode

keys = st.sampled_from(["a", "a", "b", "n", "é", "a\x08\x7f", "k" * 250])
values = st.sampled_from(["1", "25", "x", "", "two|lines", "get a|"])
flags = st.sampled_from(["0", "7", "4294967295", "99999999999"])
expiries = st.sampled_from(["0", "60", "60", "-1", "2592000", "2592001"])
amounts = st.sampled_from(["0", "1", "60", "18446744073709551615", "-1", "x"])
noreply = st.sampled_from(["", "", "", " noreply"])
cas = st.sampled_from(["{cas}", "{cas}", "1"])
"""CAS IDs for commands. The placeholder `{cas}` is replaced by the key's current CAS ID when the command is sent."""

OPTIONS = [
    "v",
    "t",
    "f",
    "s",
    "k",
    "q",
    "c",
    "h",
    "O12",
    "T60",
    "T-1",
    "N60",
    "R90",
    "R30",
    "I",
    "F9",
    "D3",
    "J5",
    "z",
    "x",
]
options = st.lists(st.sampled_from([*OPTIONS, "C{cas}", "C{cas}", "ME", "MA", "MI", "M+"]), max_size=4).map(" ".join)
options = options.filter(lambda found: not ("N60" in found and " T" in f" {found}"))  # N with T is a known difference


def command(text: str, *strategies: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    """Returns a strategy that fills a command template. `LENGTH` becomes the length of the value, which comes last."""

    def fill(found: tuple[str, ...]) -> str:
        size = len(found[-1].replace("|", "\r\n").encode()) if found else 0
        return text.format(*found).replace("LENGTH", str(size))

    return st.tuples(*strategies).map(fill)


commands = st.one_of(
    command("{} {} {}|", st.sampled_from(["get", "gets", "get none", "gat 60", "gat -1", "gats 60"]), keys, keys),
    command("{} {} {} {} LENGTH{}|{}|", st.sampled_from(["set", "set", "add", "replace", "append", "prepend"]),
            keys, flags, expiries, noreply, values),
    command("cas {} 0 {} LENGTH {}{}|{}|", keys, expiries, cas, noreply, values),
    command("incr {} {}{}|", keys, amounts, noreply),
    command("touch {} {}{}|", keys, st.sampled_from(["0", "60", "-1", "x"]), noreply),
    command("delete {}{}{}|", keys, st.sampled_from(["", "", " 0"]), noreply),
    command("{}{}|", st.sampled_from(["flush_all", "flush_all 0", "verbosity 1", "version", "", "foo"]), noreply),
    command("{} {} {}|", st.sampled_from(["mg", "mg", "md", "ma"]), keys, options),
    command("ms {} LENGTH {}|{}|", keys, options.filter(lambda found: not {"z", "x"} & {*found.split()}), values),
)  # fmt: skip


class Client:
    """A memcached client that sends one command at a time, and normalizes replies to make servers comparable."""

    def __init__(self, stream: BinaryIO) -> None:
        self._stream = stream
        self._seen: dict[str, str] = {}
        """Maps each CAS ID seen so far to its sequence number, which is equal on both servers."""

    def ask(self, text: str) -> str:
        """Sends a command, and returns the reply with each CAS ID replaced by its sequence number."""
        if "{cas}" in text:
            key = text.split()[1]
            found = re.search(r" (\d+)\|", self._send(f"gets {key}|"))
            text = text.replace("{cas}", found[1] if found else "5")
        answer = self._send(text)
        answer = re.sub(r"(?<= t)\d+", _about, answer)
        return re.sub(r"(VALUE \S+ \d+ \d+ | c)(\d+)", self._count, answer)

    def _count(self, match: re.Match[str]) -> str:
        return match[1] + self._seen.setdefault(match[2], f"cas-{len(self._seen)}")

    def _send(self, text: str) -> str:
        self._stream.write(f"{text}mn|".replace("|", "\r\n").encode())
        self._stream.flush()
        answer = b""
        while not answer.endswith(b"MN\r\n"):
            answer += self._stream.readline()
        return answer.decode().replace("\r\n", "|")


def _about(seconds: re.Match[str]) -> str:
    """Rounds a TTL up, because the two servers may reply in different seconds. memcached sends -1 as 2^32 - 1."""
    number = int(seconds[0])
    return "0" if number > 2**31 else str(-(-number // 10) * 10)


@contextmanager
def connected(port: int) -> Iterator[Client]:
    with socket.create_connection(("127.0.0.1", port), timeout=10) as client, client.makefile("rwb") as stream:
        yield Client(stream)


@settings(suppress_health_check=list(HealthCheck), max_examples=500)
@given(st.lists(commands, min_size=1, max_size=12))
def test_replies_are_those_of_memcached(node: RunningNode, memcached_port: int, series: list[str]) -> None:
    with connected(node.memcached_port) as here, connected(memcached_port) as there:
        for text in ["flush_all|", *series]:
            assert here.ask(text) == there.ask(text)
