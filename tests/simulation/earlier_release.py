"""Nodes that run the code of earlier releases, in the same process and with any clock."""

import importlib
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any, cast

from gossip.store.table import StoreLimits
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message, SyncResult


class EarlierNode:
    """A node of release 0.2.0 that can take the place of a `PeerProtocol`. Messages pass through both codecs."""

    def __init__(self, release: Path, node_id: int, wall: Callable[[], int], limits: StoreLimits, rng: object) -> None:
        """Starts a node from the code of release 0.2.0, which is unpacked in the folder `release`."""
        names = "data.clock", "data.limits", "data.store", "sync.exchange", "sync.wire"
        clock, data_limits, store, exchange, self._codec = _import_from(release, names)
        old_limits = data_limits.StoreLimits(*limits[: len(data_limits.StoreLimits._fields)])
        self.store: Any = store.Store(node_id, clock.Clock(wall), old_limits)
        self.store.remove_expired = self.store.sweep
        self._exchange = exchange.Exchange(self.store, "test", rng, now=lambda: wall() / clock.MICROS)

    def answer(self, message: Message) -> tuple[Message, None]:
        answer, _ = self._exchange.answer(self._codec.decode(codec.encode(message)))
        return codec.decode(self._codec.encode(answer)), None

    def sync_with(self, send: Callable[[Message], Message]) -> SyncResult:
        def pass_on(message: object) -> object:
            return self._codec.decode(codec.encode(send(codec.decode(self._codec.encode(message)))))

        self._exchange.converse(pass_on, lambda: True)
        return SyncResult()


class NodeOf030:
    """A node of release 0.3.0 that can take the place of a `PeerProtocol`. Messages pass through both codecs."""

    def __init__(self, release: Path, node_id: int, wall: Callable[[], int], limits: StoreLimits, rng: object) -> None:
        names = "store.clock", "store.table", "store.store", "sync.anti_entropy", "sync.codec"
        clock, table, store, anti_entropy, self._codec = _import_from(release, names)
        its_limits = table.StoreLimits(*limits[: len(table.StoreLimits._fields)])
        self.store: Any = store.Store(node_id, clock.Clock(wall), its_limits)
        self._exchange = anti_entropy.AntiEntropy(self.store, "test", rng, now=lambda: wall() / clock.MICROS)

    def answer(self, message: Message) -> tuple[Message, None]:
        answer, _ = self._exchange.answer(self._codec.decode(codec.encode(message)))
        return codec.decode(self._codec.encode(answer)), None

    def sync_with(self, send: Callable[[Message], Message]) -> SyncResult:
        self._exchange.sync_with(
            lambda message: self._codec.decode(codec.encode(send(codec.decode(self._codec.encode(message))))),
            lambda: True,
        )
        return SyncResult()


class NodeOf050:
    """A node of release 0.5.0 that can take the place of a `PeerProtocol`. Messages pass through both codecs."""

    def __init__(self, release: Path, node_id: int, wall: Callable[[], int], limits: StoreLimits, rng: object) -> None:
        names = (
            "clock",
            "store.table",
            "store.store",
            "sync.anti_entropy",
            "sync.codec",
            "sync.first_sync",
            "sync.peers",
        )
        clock, table, store, anti_entropy, self._codec, first_sync, peers = _import_from(release, names)
        old_limits = table.StoreLimits(*limits[: len(table.StoreLimits._fields)])
        self.store: Any = store.Store(node_id, clock.Clock(wall, wall), old_limits)
        self.store.counters = self.store  # has the methods of `Counters` itself
        done = first_sync.FirstSync(peers.PeerTable(list, (), rng))
        self._exchange = anti_entropy.AntiEntropy(self.store, done, "test", rng, now=lambda: wall() / clock.MICROS)

    def answer(self, message: Message) -> tuple[Message, None]:
        answer, _ = self._exchange.answer(self._codec.decode(codec.encode(message)))
        return codec.decode(self._codec.encode(answer)), None

    def sync_with(self, send: Callable[[Message], Message]) -> SyncResult:
        exchange = self._exchange.begin()
        while exchange.message:
            answer = send(codec.decode(self._codec.encode(exchange.message)))
            exchange.receive(self._codec.decode(codec.encode(answer)))
        return SyncResult()


def simulated_node_of(release: Path) -> type:
    """Returns the class `Node` of a release's own simulator of atomic commands. It runs in today's `World`."""
    (simulator,) = _import_modules(release, ["tests.support.simulator.atomic"], packages=("gossip", "tests"))
    return cast(type, simulator.Node)


def _import_from(folder: Path, names: tuple[str, ...]) -> list[ModuleType]:
    """Imports modules of the `gossip` package in `folder`, without replacing the current modules of the same names."""
    return _import_modules(folder, [f"gossip.{name}" for name in names], packages=("gossip",))


def _import_modules(folder: Path, names: list[str], packages: tuple[str, ...]) -> list[ModuleType]:
    current = _take_modules(packages)
    sys.path.insert(0, str(folder))
    try:
        return [*map(importlib.import_module, names)]
    finally:
        sys.path.remove(str(folder))
        _take_modules(packages)
        sys.modules.update(current)


def _take_modules(packages: tuple[str, ...]) -> dict[str, ModuleType]:
    names = [name for name in sys.modules if name.partition(".")[0] in packages]
    return {name: sys.modules.pop(name) for name in names}
