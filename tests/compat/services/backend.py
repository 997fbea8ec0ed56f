"""What the pods of a test store their data in: three nodes, or real servers."""

from typing import NamedTuple

from tests.support.nodes import RunningNode


class Backend(NamedTuple):
    """The port that each of three pods uses, and the nodes, if any."""

    redis_ports: list[int]
    memcached_ports: list[int]
    nodes: list[RunningNode]

    def refused_commands(self) -> set[str]:
        """Returns the commands that `doctor` would name as refused, such as `redis lpush`."""
        counts = ",".join(node.stats().get("refusedCommands", "") for node in self.nodes)
        return {count.partition(":")[0] for count in counts.split(",") if count}
