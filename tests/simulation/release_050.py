"""A node that runs the code of release 0.5.0, in the same process and with any clock."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from gossip.store.table import StoreLimits
from gossip.sync import codec
from gossip.sync.messages import Message, SyncResult
from tests.simulation.earlier_release import _import_from


class NodeOf050:
    """Takes the place of an `AntiEntropy`. Messages pass through both codecs."""

    def __init__(self, release: Path, node_id: int, wall: Callable[[], int], limits: StoreLimits, rng: object) -> None:
        """`release` is the folder with the code."""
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
        self.store: Any = store.Store(node_id, clock.Clock(wall, wall), table.StoreLimits(*limits))
        bootstrap = first_sync.FirstSync(peers.PeerTable(list, (), rng))
        self._exchange = anti_entropy.AntiEntropy(self.store, bootstrap, "test", rng, now=lambda: wall() / clock.MICROS)

    def answer(self, message: Message) -> tuple[Message, None]:
        answer, _ = self._exchange.answer(self._codec.decode(codec.encode(message)))
        return codec.decode(self._codec.encode(answer)), None

    def sync_with(self, send: Callable[[Message], Message]) -> SyncResult:
        exchange = self._exchange.begin()
        while exchange.message:
            answer = send(codec.decode(self._codec.encode(exchange.message)))
            exchange.receive(self._codec.decode(codec.encode(answer)))
        return SyncResult()
