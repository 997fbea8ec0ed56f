"""An application that fills the map of several nodes with a cache, beside values that should stay."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from itertools import batched, count, cycle

from tests.support.caches import Shape, Value
from tests.support.eviction_policy import ask, wait_for_equal_stores
from tests.support.nodes import RunningNode
from tests.support.resp import connected

type Command = Sequence[bytes | str | int]

_BATCH = 50
"""Number of commands that go to one node before the next node has its turn."""


class Application:
    """Uses the Redis ports of the nodes in turns. The list of nodes may change between two calls."""

    def __init__(self, nodes: Sequence[RunningNode], map_bytes: int) -> None:
        self.nodes = nodes
        self.map_bytes = map_bytes
        self._numbers = count()

    def run(self, writes: Iterable[Sequence[Command]]) -> list[object]:
        """Runs the commands of each write at one node, and returns all replies."""
        replies: list[object] = []
        with ExitStack() as stack:
            clients = [stack.enter_context(connected(node.redis_port, 120)) for node in self.nodes]
            for client, batch in zip(cycle(clients), batched(writes, _BATCH, strict=False)):
                replies += client.pipeline([command for write in batch for command in write])
        return replies

    def store(self, writes: Iterable[Sequence[Command]]) -> None:
        """Runs the writes, none of which may be refused."""
        assert {reply for reply in self.run(writes) if str(reply).startswith("-")} == set()

    def new_values(self, shape: Shape, maps: float) -> Iterator[Value]:
        """Yields new values of a cache, until they would fill the map so many times."""
        size = 0
        while size < maps * self.map_bytes:
            yield (value := shape(next(self._numbers)))
            size += len(value.key) + value.size

    def cache(self, shape: Shape, maps: float) -> None:
        """Writes `new_values`, none of which may be refused."""
        self.store([value.command] for value in self.new_values(shape, maps))

    def left(self, keys: Sequence[str]) -> int:
        """Returns how many of the keys the nodes have, once their maps are equal."""
        wait_for_equal_stores(self.nodes)
        (number,) = {ask(node, "EXISTS", *keys) for node in self.nodes}
        return number

    def evictions(self) -> int:
        return min(int(node.stats()["nEvictions"]) for node in self.nodes)
