"""Three pods in this process, with a client for each protocol, and a network that a test splits and heals."""

from contextlib import ExitStack
from itertools import permutations

from gossip.clock import MICROS
from gossip.frontends.http.reports.metrics import prometheus_metrics
from gossip.parsing.address import Address
from gossip.sync.wire.messages import State
from tests.support.fakes import make_protocol, over_the_wire, text_of
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.pods import Pod

NAMES = "abc"


class Sides(ExitStack):
    """The pods are `a`, `b` and `c`. Nothing is pushed but the writes that wait for acks."""

    def __init__(self, wait="all", **options):
        super().__init__()
        self.cluster = Cluster(len(NAMES), **options)
        self.nodes = dict(zip(NAMES, self.cluster.nodes, strict=True))
        self._pods, self._wait, self._sides = {}, wait, [NAMES]

    def pod(self, name):
        """Returns a pod, whose next requests reach only its side."""
        (side,) = (side for side in self._sides if name in side)
        self.cluster.is_lost = lambda node_id, _: NAMES[node_id - 1] not in side
        if name not in self._pods:
            self._pods[name] = self.enter_context(Pod(self.nodes[name], self._wait))
        return self._pods[name]

    def play(self, steps, key, seconds=2):
        """Runs steps such as `a: DEL @ | c: SET @ 1`, with these seconds before each. `Pod.run` has the commands."""
        for step in steps.split(" | "):
            name, commands = step.split(": ", 1)
            self.wait(seconds)
            self.pod(name).run(commands, key)

    def wait(self, seconds):
        self.cluster.advance(round(seconds * MICROS))

    def split(self, *sides, is_noticed=True):
        """Lets only the pods of one side, such as `ab`, reach each other."""
        self._sides = sides
        for one, other in permutations(NAMES, 2):
            peers, node_id = self.nodes[one].sync.peers, NAMES.index(other) + 1
            address = self._address(other)
            if any(one in side and other in side for side in sides):
                peers.succeeded(address, node_id)
            elif is_noticed:
                for _ in range(2):
                    peers.failed(address, State.UNREACHABLE, fault="peer not reachable")

    def forget(self, name, other):
        """Makes a pod count on `other` no more, as if it had started after DNS dropped that pod."""
        self.nodes[name].sync.peers.leaving(self._address(other), NAMES.index(other) + 1)

    def _address(self, name):
        return Address(f"10.0.0.{NAMES.index(name) + 1}", 46747)

    def sync(self, *pairs):
        """Syncs pairs of pods, such as `ac`, whatever their sides."""
        for one, other in pairs:
            make_protocol(self.nodes[one].store).sync_with(over_the_wire(make_protocol(self.nodes[other].store)))

    def heal(self, *first_pairs):
        """Ends the partition, and syncs until all pods have the same entries."""
        self.split(NAMES)
        self.sync(*first_pairs, *["ab", "bc", "ca"] * 3)
        assert len({node.store.fingerprint() for node in self.nodes.values()}) == 1

    def ask(self, name, *command):
        return self.pod(name).redis.ask(*command)

    def metric(self, name, series):
        """Returns a pod's value of a series, such as `gossipcar_keys`."""
        lines = text_of(prometheus_metrics(self.nodes[name].status, request=None)).splitlines()
        (value,) = (line.rpartition(" ")[2] for line in lines if line.startswith(f"{series} "))
        return float(value)
