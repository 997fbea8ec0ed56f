"""A fake node with the real status page, keys and watching, whose peers and statistics are up to the test."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.keys import list_keys
from gossip.frontends.http.reports.status import status_page
from gossip.frontends.http.reports.usage import report_usage
from gossip.frontends.http.router import Route, Router
from gossip.frontends.http.watch import watch
from gossip.frontends.services import Services
from gossip.net.http.request import Endpoint, Request
from gossip.net.http.response import TEXT, HttpError, Response
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from gossip.store.table import StoreLimits
from tests.unit.frontends.http.api import Api


def peer(number: int, **changes: Any) -> dict[str, Any]:
    """Return a peer as `/peers` does. It is in sync unless changed."""
    status = {
        "origin": f"{number:016x}", "address": f"10.0.0.{number}:46747", "agrees": False,
        "syncState": "in sync", "syncSinceSecs": 60.0 * number,
        "agreesSinceSecs": 60.0 * number, "lastExchangeSecsAgo": float(number % 40),
        "roundTripMs": 0.8 + (number * 37 % 23), "clockOffsetMs": number - 20.0,
        "fingerprint": "0" * 16, "latestStamp": 1_800_000_000_000_000, "leaving": False,
        "name": f"pod-{number}", "version": "1.2.3", "older": False,
    }  # fmt: skip
    return status | changes


class FakeNode:
    """What the node reports. Tests may change it while it is running."""

    def __init__(self) -> None:
        self._api = Api(limits=StoreLimits(value_bytes=2**20), node_id=0xABCD)
        self.store, self.request = self._api.store, self._api.request
        self.wall = self._api.wall
        """The store's clock, which stands still at 2023-11-14 22:13:20 UTC until a test moves it."""
        self.peers: list[dict[str, Any]] = []
        self.silent_addresses: list[str] = []
        self.unpicked_addresses: list[str] = []
        self.token = ""
        self.failing_paths: set[str] = set()
        self.stats: dict[str, object] = {
            "upTimeSecs": 93784, "upSince": "2027-01-15T08:00:00Z", "nOutSyncs": 9, "nInSyncs": 9, "nBadHttpReqs": 0,
            "nGoodHttpReqs": 0, "name": "fake-0", "origin": "000000000000abcd", "entries": 12, "bytes": 4711,
            "fingerprint": "00c0ffee00c0ffee", "peers": 0, "lastExchangeSecsAgo": "0.4", "nPeerFaults": 0,
            "nEntriesIn": 5, "nEntriesOut": 0, "nNewsOut": 0, "nNewsDropped": 0, "travelSecsP50": "0.004",
            "travelSecsP99": "0.032", "nMemcachedReqs": 0, "nRedisReqs": 0,
            "nCacheHits": 0, "nCacheMisses": 0, "nEvictions": 0, "nUnackedWrites": 0, "refusedCommands": "",
            "mapSince": "2027-01-14T08:00:00Z",
            "fill": "0.1254", "subscriptions": 3, "nMessagesPublished": 1500, "nAtomicCommands": 0,
            "failedAtomicCommands": "", "atomicFallbacks": "",
            "nStrangerReqs": 0, "nearLimits": "", "nSessionEvictions": 0, "evictionPolicy": "volatile-lru",
            "version": "1.2.3", "cluster": "cars",
        }  # fmt: skip
        self.url = ""

    def _get_peers(self, services: Services, request: Request) -> Response:
        not_heard = self.silent_addresses + self.unpicked_addresses
        content = {"origin": "", "peers": self.peers, "notHeard": not_heard, "noAnswer": self.silent_addresses}
        content["lastSeen"] = []
        return Response(200, (json.dumps(content).encode(),), "application/json")

    def _get_stats(self, services: Services, request: Request) -> Response:
        return Response(200, ("".join(f"{name}={value}\n" for name, value in self.stats.items()).encode(),), TEXT)

    def _unless_failing(self, endpoint: Endpoint) -> Endpoint:
        def answer(request: Request) -> Response:
            if request.head.path.decode() in self.failing_paths:
                raise HttpError(503, "the node is busy")
            return endpoint.answer(request)

        return endpoint._replace(answer=answer)

    @contextmanager
    def running(self) -> Iterator[FakeNode]:
        routes = (
            Route("GET", "/", status_page),
            Route("GET", "/peers", self._get_peers),
            Route("GET", "/stats", self._get_stats),
            Route("GET", "/keys", list_keys),
            Route("GET", "/usage", report_usage),
            Route("GET", "/watch", watch, streams=True),
        )
        services = replace(self._api.services, monotonic=time.monotonic)
        router = Router([route.bind(services) for route in routes], services.ignored_input, {})
        access = AccessControl(
            lambda head: self._unless_failing(router(head)), tokens=lambda: (self.token.encode(),) if self.token else ()
        )
        server = HttpServer("127.0.0.1", 0, access, Limits(), route_version=access.version)
        server.start()
        self.url = f"http://127.0.0.1:{server.port}"
        try:
            yield self
        finally:
            self._api.services.streamer.stop()
            server.stop()
