"""Nodes with managed keys, each with its own mount, on one clock."""

import itertools
import json
import os
import re

from gossip.clock import MICROS
from gossip.frontends.http.reports.metrics import prometheus_metrics
from gossip.parsing.address import Address
from tests.support.fakes import exchange_between, text_of
from tests.unit.frontends.http.api import Api

A = {"flags/beta": "on", "flags/limit": "low", "flags/old": "on"}
B = {"flags/beta": "off", "flags/limit": "low", "flags/new": "on"}
C = {"flags/limit": "high"}


PEER = Address("10.0.0.1", 46747)


class Pod:
    """A node with its own mount. It starts without peers, and gets their entries by `Cluster.sync`."""

    def __init__(self, cluster, number, flags, prefixes, limits, **settings):
        self._cluster, self.path = cluster, cluster.folder / f"{number}.json"
        self.mount(flags)
        self.api = Api(node_id=number, limits=limits, seed_file=str(self.path), managed_prefixes=prefixes, **settings)
        self.store, self.managed = self.api.store, self.api.node.seeds.managed

    def mount(self, flags, age=0):
        """Replaces the file as a kubelet does, a second later."""
        self._cluster.wait(1)
        new = self.path.with_suffix(".new")
        new.write_text(flags if isinstance(flags, str) else json.dumps(flags))
        os.utime(new, ns=(0, (self._cluster.now - age * MICROS) * 1000))
        new.replace(self.path)

    @property
    def flags(self):
        return {
            key.decode(): value.decode() for key, value in self.api.values().items() if value and key[:6] == b"flags/"
        }

    @property
    def gauge(self):
        metrics = text_of(prometheus_metrics(self.api.status, request=None))
        return int(re.search(r"(?m)^gossipcar_seed_file_unapplied (.*)", metrics)[1])

    def report(self, kind):
        return [each.text for each in getattr(self.api.status, kind)() if each.subject == "seeds"]


class Cluster:
    def __init__(self, folder):
        self.folder, self.pods, self.now = folder, [], Api().wall.now - 100 * MICROS
        self._numbers = itertools.count(1)

    def start(self, flags, prefixes=("flags/",), limits=None, **settings):
        """Returns a pod that has started alone, at the time at which the clock of each `Api` starts."""
        pod = Pod(self, next(self._numbers), flags, prefixes, limits, **settings)
        self.pods.append(pod)
        self.now = max(self.now, pod.api.wall.now)
        self.wait(1)
        return pod

    def join(self, flags, prefixes=("flags/",), **settings):
        """Returns a pod that starts now, and has copied the map. Its file is the newest."""
        pod = Pod(self, next(self._numbers), flags, prefixes, None, peers=[PEER], now=self.now + MICROS, **settings)
        exchange_between(self.pods[0].store, pod.store)
        self.pods.append(pod)
        self.wait(1)
        return pod

    def wait(self, seconds):
        self.now += seconds * MICROS
        for pod in self.pods:
            pod.api.wall.now = self.now
            pod.api.clock.now += seconds

    def step(self, pods=None):
        """Lets each of the pods look at its file, and then sync with the others."""
        pods = pods or self.pods
        for pod in pods:
            self.wait(1)
            running = {each.managed.peer_stats["seedDigest"] for each in self.pods}
            pod.managed.follow(gone=[rivals for rivals in pod.managed.rivals() if rivals.isdisjoint(running)])
            self.sync(pods)

    def sync(self, pods):
        for one, other in itertools.combinations(pods, 2):
            exchange_between(one.store, other.store)

    @property
    def flags(self):
        assert len({pod.store.fingerprint() for pod in self.pods}) == 1
        return self.pods[0].flags
