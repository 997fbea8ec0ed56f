"""Measures what a full map keeps beside several shapes of cache, and the cache's hit rate, beside another version.

A client reads keys with a Zipf distribution at one node of each version, and writes each key that misses. There are ten
times as many keys as fit, and no TTL ends during a run. The first half of the reads warms the cache, and isn't counted.
A shifting cache gets new keys eight times, as after deployments that change its keys' version.

Idle sessions with bare IDs take as much of the map as 5,000 take of the default map. Half of them, and half of 200
locks, are written before the cache. The others are written when the cache has filled the map.
"""

import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import batched, islice
from pathlib import Path
from typing import NamedTuple

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head, verdict
from tests.support import caches
from tests.support.caches import SESSION_BYTES, SESSION_TTL, Shape, Value
from tests.support.nodes import ROOT
from tests.support.probes import MIB
from tests.support.releases import PREVIOUS_RELEASE
from tests.support.resp import Client, connected
from tests.support.simulator.readers import some_keys

MAX_LOSS = 0.01
"""Target: a cache with TTLs is never refused, and its hit rate is at most this far below the other version's."""

SESSIONS_PER_MIB, LOCKS = 5_000 / 64, 200
BATCH = 50
"""Number of keys that the client reads at once."""
PHASES = 8
"""Number of working sets of a shifting cache. The warm-up has half of them."""


class Row(NamedTuple):
    name: str
    shape: Shape
    is_shifting: bool = False


ROWS = [
    Row("pages", caches.pages),
    Row("pages without TTLs", caches.pages_without_ttls),
    Row("rows and pages", caches.rows_and_pages),
    Row("20 kinds", caches.twenty_kinds),
    Row("5 kinds with the sessions' TTL", caches.five_kinds_with_the_sessions_ttl),
    Row("countless first words", caches.countless_first_words),
    Row("digests that look like the sessions", caches.digests_like_sessions),
    Row("20 kinds, shifting", caches.twenty_kinds, is_shifting=True),
    Row("random TTLs", caches.random_ttls),
]


class Application:
    """The client of one node."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.hits = 0
        self.refusals = 0
        """Number of the cache's writes that were refused."""

    def write(self, values: Sequence[Value]) -> int:
        """Writes the values, and returns how many were refused."""
        batches = batched(values, BATCH, strict=False)
        return len(values) - sum(self._client.pipeline([v.command for v in some]).count("+OK") for some in batches)

    def read(self, values: Sequence[Value]) -> None:
        """Reads cached values, and writes those that miss."""
        found = self._client.ask("MGET", *(value.key for value in values))
        misses = [*dict.fromkeys(value for value, stored in zip(values, found, strict=True) if stored is None)]
        self.hits += len(values) - len(misses)
        self.refusals += self.write(misses)

    def left(self, values: Sequence[Value]) -> str:
        """Returns the percentage of the values that the map still has."""
        return f"{self._client.ask('EXISTS', *(value.key for value in values)) / len(values):.0%}"


def measure(row: Row, roots: Sequence[Path], mebibytes: int, reads: int, settle_seconds: float) -> None:
    """Gives a node of each version the same commands, and prints the row. The last of the `roots` is this checkout."""
    keys = 10 * mebibytes * MIB * 100 // sum(row.shape(number).size for number in range(100))
    ranks = map(int, some_keys(keys))
    session_count = round(SESSIONS_PER_MIB * mebibytes)
    sessions = [Value(caches.digest(f"user {n}"), SESSION_TTL, SESSION_BYTES) for n in range(session_count)]
    locks = [Value(f"lock:{n}", caches.HOUR, 16) for n in range(LOCKS)]
    with ExitStack() as stack:
        clusters = stack.enter_context(servers.clusters_of(roots, 1, f"--max-store-bytes={mebibytes}Mi"))
        applications = [Application(stack.enter_context(connected(each.nodes[0].redis_port))) for each in clusters]
        for half in (0, 1):
            for application in applications:
                application.write(sessions[half::2] + locks[half::2])
                application.hits = 0
            for phase in range(half * PHASES // 2, (half + 1) * PHASES // 2):
                first = phase * keys * row.is_shifting
                for batch in batched(islice(ranks, reads // PHASES), BATCH, strict=False):
                    values = [row.shape(first + rank) for rank in batch]
                    for application in applications:
                        application.read(values)
                if phase == 0:
                    time.sleep(settle_seconds)
        theirs, ours = (application.hits / (reads / 2) for application in applications)
        is_met = ours >= theirs - MAX_LOSS and not applications[-1].refusals
        groups = sessions[0::2], sessions[1::2], locks
        print_cells(
            row.name,
            *(" / ".join(application.left(group) for application in applications) for group in groups),
            " / ".join(f"{application.refusals:,}" for application in applications),
            f"{theirs:.1%} / {ours:.1%}",
            verdict(is_met) if row.shape(0).ttl else "",
        )


def main(arguments: list[str]) -> None:
    parser = argument_parser("kinds", __doc__)
    beside_help = f"a git revision, release or folder; default {PREVIOUS_RELEASE}"
    parser.add_argument("--beside", default=PREVIOUS_RELEASE, help=beside_help)
    parser.add_argument("--mebibytes", type=int, default=2, help="size of the map; default 2")
    parser.add_argument("--reads", type=int, default=80_000, help="reads for each row; default 80,000")
    settle_help = "pause in the warm-up, in which a node makes the cache's first values evictable; default 15"
    parser.add_argument("--settle-seconds", type=float, default=15, help=settle_help)
    parser.add_argument("--only", nargs="+", default=[""], help="only the rows whose name has one of these texts")
    options = parser.parse_args(arguments)
    print(f"{machine()}\n\nEach cell has {options.beside}, and then this checkout.")
    columns = ["early sessions left", "late sessions left", "locks left", "refused", "hit rate", "target"]
    print_table_head(["cache"], columns)
    with tempfile.TemporaryDirectory() as scratch:
        roots = servers.find_code(options.beside, Path(scratch)), ROOT
        for row in ROWS:
            if any(text in row.name for text in options.only):
                measure(row, roots, options.mebibytes, options.reads, options.settle_seconds)
