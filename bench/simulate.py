"""Simulates how writes spread in clusters of up to 10,000 nodes.

The nodes run the real code, on one thread in virtual time. Their messages are encoded, and the bytes counted without
HTTP, which adds about 370 bytes per request. From 1,000 nodes on, each row can take minutes.

In the tables, a round is one `GOSSIP_INTERVAL`, `lost` is the fraction of messages that are lost, and `copies` is how
often a node receives the write. TCP retransmits lost packets, so a message is lost only if a machine fails, the network
is partitioned, or a peer doesn't answer in time.
"""

import math
from collections.abc import Iterable, Iterator
from itertools import islice
from statistics import mean

from bench import spreading
from bench.common import argument_parser, print_cells, print_table_head
from tests.support.simulator import synchronous

RUNS = {10: 20, 100: 10, 1_000: 3, 10_000: 1}
"""Number of simulations by cluster size. Each simulation has a different seed."""
LOSSES = (0.0, 0.1, 0.2, 0.4)
FANOUTS = (1, 2, 3, 8)
CHURN = 0.01
"""The fraction of nodes that are replaced by empty ones after each round."""
STEADY = slice(20, 30)
"""The gossip rounds over which the steady-state fraction of nodes with the write is averaged under churn."""
SUBSETS = {
    "10 %, random": spreading.random_subsets(0.1),
    "41 %, random": spreading.random_subsets(0.41),
    "41 %, the same": spreading.same_subset(0.41),
}
"""Ways in which discovery gives each node only some peers. The largest DNS answer holds 41 % of 10,000 nodes."""

Rows = Iterator[list[object]]


def print_table(title: str, headings: list[str], rows: Rows) -> None:
    """Prints a title and a Markdown table, each row as soon as it is computed."""
    print(f"\n{title}")
    print_table_head([], headings)
    for row in rows:
        print_cells(*row)


def percent(fraction: float) -> str:
    return f"{fraction * 100:.3g} %"


def mean_and_max(figures: Iterable[float]) -> str:
    figures = list(figures)
    return f"{mean(figures):.1f} / {max(figures):.1f}"


def rounds_only() -> Rows:
    """Yields rows on how gossip rounds alone spread a write, by cluster size and message loss."""
    for nodes, runs in RUNS.items():
        for loss in LOSSES:
            results = [spreading.propagate(nodes, seed, loss) for seed in range(runs)]
            sent, copies = mean(result.bytes for result in results), max(result.copies for result in results)
            rounds = mean_and_max(result.rounds for result in results)
            yield [f"{nodes:,}", percent(loss), rounds, f"{sent:,.0f}", f"{copies:.2f}"]


def theory(nodes: int) -> float:
    """Returns the expected number of push-pull gossip rounds until all nodes have a write (Karp et al. 2000)."""
    return math.log(nodes, 3) + math.log2(math.log(nodes))


def synchronous_rounds() -> Rows:
    """Yields rows that compare the code with theory in lockstep rounds."""
    for nodes, runs in RUNS.items():
        for loss in (0.0, 0.2):
            rounds = mean(synchronous.rounds_to_all(nodes, seed, loss) for seed in range(runs))
            yield [f"{nodes:,}", percent(loss), f"{rounds:.1f}", "" if loss else f"{theory(nodes):.1f}"]


def broadcast() -> Rows:
    """Yields rows with the hops and latency of a loss-free broadcast, by size and fan-out."""
    for nodes, runs in RUNS.items():
        for fanout in FANOUTS if nodes < 10_000 else [3]:  # Each run with 10,000 nodes takes a minute.
            results = [spreading.push_only(nodes, fanout, seed) for seed in range(min(3, runs))]
            assert all(result.stored == nodes for result in results)
            hops = max(result.hops for result in results)
            p50 = 1000 * max(result.p50 for result in results)
            last = 1000 * max(result.last for result in results)
            yield [f"{nodes:,}", fanout, hops, f"{p50:.0f}", f"{last:.0f}", f"{results[0].copies:.2f}"]


def broadcast_with_losses() -> Rows:
    """Yields rows with the reach and latency of a broadcast with fan-out 3, by cluster size and message loss."""
    for nodes in [nodes for nodes in RUNS if nodes <= 1_000]:
        for loss in LOSSES[1:]:
            seeds = range(RUNS[nodes])
            results = [spreading.push_only(nodes, fanout=3, seed=seed, loss=loss, seconds=60) for seed in seeds]
            reached = percent(mean(result.stored for result in results) / nodes)
            p50 = f"{mean(result.p50 for result in results):.1f}"
            with_rounds = mean_and_max(spreading.propagate(nodes, seed, loss, fanout=3).rounds for seed in seeds)
            yield [f"{nodes:,}", percent(loss), reached, p50, with_rounds]


def churn() -> Rows:
    """Yields rows on how a write spreads while empty nodes keep replacing others, by cluster size."""
    for nodes in list(RUNS)[1:]:
        stored = list(islice(synchronous.rounds(nodes, 1, churn=CHURN), STEADY.stop))
        reached = next(number for number, count in enumerate(stored, 1) if count >= 0.98 * nodes)
        yield [f"{nodes:,}", reached, percent(mean(stored[STEADY]) / nodes)]


def partial_discovery() -> Rows:
    """Yields rows on how a write spreads if each node knows only a subset of its peers."""
    for nodes in list(RUNS)[1:]:
        for name, known in SUBSETS.items():
            seeds = range(min(3, RUNS[nodes]))
            pushed = mean(spreading.push_only(nodes, 3, seed, known=known).stored for seed in seeds) / nodes
            rounds = mean_and_max(spreading.propagate(nodes, seed, known=known).rounds for seed in seeds)
            both = mean_and_max(spreading.propagate(nodes, seed, fanout=3, known=known).rounds for seed in seeds)
            yield [f"{nodes:,}", name, percent(pushed), both, rounds]


def idle() -> Rows:
    """Yields rows with the bytes that a node of an idle cluster sends per gossip round, by cluster size."""
    for nodes in RUNS:
        average, busiest = spreading.idle(nodes)
        yield [f"{nodes:,}", f"{average:.0f}", f"{busiest:.0f}"]


def main(arguments: list[str]) -> None:
    parser = argument_parser("simulate", __doc__)
    parser.add_argument("--max-nodes", type=int, default=max(RUNS), help="the largest cluster; default 10,000")
    parser.add_argument("--max-runs", type=int, default=max(RUNS.values()), help="simulations per row; default 20")
    options = parser.parse_args(arguments)
    for nodes, runs in [*RUNS.items()]:
        RUNS[nodes] = min(runs, options.max_runs)
        if nodes > options.max_nodes:
            del RUNS[nodes]
    print_table(
        "Gossip rounds only (`GOSSIP_FANOUT=0`), until all nodes have a write of 100 bytes",
        ["nodes", "lost", "rounds, mean / maximum", "bytes sent by a node", "copies"],
        rounds_only(),
    )
    print_table(
        "Rounds until all nodes have the write, if all contact a random peer at the same moment, as the theory assumes",
        ["nodes", "lost", "rounds", "theory"],
        synchronous_rounds(),
    )
    print_table(
        "Broadcast only; a message takes 1 ms",
        ["nodes", "fan-out", "hops", "p50, ms", "maximum, ms", "copies"],
        broadcast(),
    )
    print_table(
        "Broadcast with fan-out 3 and lost messages; the time until all nodes have the write, with gossip rounds",
        ["nodes", "lost", "reached", "p50, s", "all with rounds, s"],
        broadcast_with_losses(),
    )
    print_table(
        f"{percent(CHURN)} of the nodes replaced by empty ones after each round",
        ["nodes", "rounds to 98 %", "then"],
        churn(),
    )
    print_table(
        "Each node knows only some of the others",
        ["nodes", "known", "reached by broadcast", "all with rounds, s", "rounds only, s"],
        partial_discovery(),
    )
    print_table("Idle cluster: bytes sent by a node in a round", ["nodes", "average", "maximum"], idle())
