"""Fakes for all that a node takes from outside, so that tests run the product's own assembly."""

import random
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

from gossip.config.settings import load_settings
from gossip.context import Context
from gossip.observability.ignored_input import IgnoredInput
from gossip.observability.logs import FaultReporter
from gossip.observability.metrics import Metrics
from gossip.sync.layer import SyncLayer
from gossip.sync.peers.readiness import Readiness
from gossip.sync.push.renewals import Renewals
from gossip.sync.wire.messages import MESSAGE_BUDGET, PeerFault
from gossip.threads import SYSTEM_THREADS

_ENVIRON = {"CLUSTER_NAME": "test", "CLIENT_HOST": "127.0.0.1", "PEER_HOST": "127.0.0.1", "PEER_ADMISSION": "any"}


@cache
def settings_with(**values):
    """Returns a nameless node's settings. An upper-case name is a variable; any other is a field, and not validated."""
    environ = {name: values.pop(name) for name in [*values] if name.isupper()}
    return replace(load_settings({}, _ENVIRON | environ), **{"my_pod_name": "", **values})


def fake_context(node_id, clock, now, rng, settings, threads=SYSTEM_THREADS) -> Context:
    """Returns the context of a node in a container without limits."""
    return Context(
        settings=settings,
        environ={},
        node_id=node_id,
        clock=clock,
        now=now,
        threads=threads,
        rng=rng,
        memory_limit=SimpleNamespace(bytes=None, warning="", check=lambda: None, max_client_threads=lambda: 2**20),
        cpu_limit=SimpleNamespace(cores=None, throttled_seconds=None, stats={}, start=lambda: None, check=lambda: None),
        metrics=Metrics(),
        faults=FaultReporter(),
        ignored_input=IgnoredInput(now),
    )


class FakeNetwork:
    """A `Network` without sockets or threads, whose peers are unreachable. Keywords replace its attributes.

    It is also its own transport and replicator, because those hold the connections.
    """

    discoveries = own_addresses = ()
    ready_pods = None
    claim = ""
    message_budget = MESSAGE_BUDGET
    alive = True

    def __init__(self, addresses=tuple, **attributes) -> None:
        self.addresses, self.transport = addresses, self
        vars(self).update(attributes)

    def connection_to(self, address):
        return SimpleNamespace(address=address, open=self._nothing, close=lambda: None)

    def post(self, connection, message, timeout):
        return self.deliver(connection.address, message, timeout)

    def deliver(self, address, message, timeout):
        raise PeerFault("unreachable")

    def ask_each(self, addresses, ask):
        return [*filter(ask, addresses)]

    def ask_readiness(self, address):
        return Readiness.UNKNOWN

    def open_replicator(self, store, bridge, protocol, client):
        self.renewals = Renewals(client.now, wake=lambda: None)
        return self

    def drive(self, step):
        self.step_atomic = step

    def in_bulk_load(self):
        return False

    def _nothing(self, _):
        return None

    scrape_map_size = ask_foreign_map = ask_token_hash = relay = _nothing


def sync_layer(store, network, now, rng=None, **settings) -> SyncLayer:
    """Returns the sync layer for a store, without the layers above it. Its threads are not started."""
    context = fake_context(store.node_id, store.clock, now, rng or random.Random(1), settings_with(**settings))
    sync = SyncLayer(context, store, network)
    sync.bootstrap.advance()
    return sync
