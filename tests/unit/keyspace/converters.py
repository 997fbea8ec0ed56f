"""Nodes with converters, whose ticks and gossip the test drives."""

import threading
from unittest import mock

from gossip.config.settings import load_settings
from gossip.config.shared_settings import shared_values
from gossip.sync.peers.peer_client import PeerClient
from tests.unit.keyspace.cluster import Cluster


def stats_of(environ):
    """Returns the statistics that a node with these settings sends to its peers."""
    return {"sharedSettings": ",".join(map(":".join, shared_values(load_settings({}, environ)).items()))}


class Nodes(Cluster):
    """Three nodes with the settings in `environ`, and a converter each. The first node has `first_policy`."""

    def __init__(self, first_policy="volatile-lru", limits=None, **environ):
        self._first_policy = first_policy
        self.peer_stats = [stats_of(environ)] * 2
        with mock.patch.object(PeerClient, "ask_stats", side_effect=lambda *_: self.peer_stats):
            super().__init__(3, limits, **environ)
        self.protections = [api.node.keyspace.protection for api in self.nodes]
        self.converters = [api.node.keyspace.converter for api in self.nodes]

    def _node(self, own_id, **options):
        return super()._node(own_id, eviction_policy=self._first_policy if own_id == 1 else "volatile-lru", **options)

    def copy(self, api):
        """Gives each node the map of another node, as in a rollout. Returns the nodes."""
        for node in self.nodes:
            node.store.merge(api.store.items())
        return self

    def tick(self, count: int = 1, converters: slice = slice(None)) -> None:
        """Lets seconds pass. In each, the converters finish their work, and then all nodes get in sync."""
        for _ in range(count):
            for converter in self.converters[converters]:
                converter.tick()
                for thread in threading.enumerate():
                    if thread.name == "convert":
                        thread.join()
            items = [item for node in self.nodes for item in node.store.items()]
            for node in self.nodes:
                node.store.merge(items)

    def evictable(self, key: bytes) -> list[bool]:
        return [node.store.get(key).is_evictable for node in self.nodes]
