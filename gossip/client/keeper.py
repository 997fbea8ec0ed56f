"""The renewals of `keep`: one thread or task, the *keeper*, renews all keys of a client in a process or event loop.

Invariants:
- Conditional: after a key's first write, no request overwrites or deletes another client's value.
- Pipelined: keys that are due at about the same time share a round trip. In a busy application, each round trip waits
  for the GIL or the event loop, so renewals would fall behind if they went one by one.
- No idle keeper: the thread or task ends with its last key.
"""

import math
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from .background import RETRY_SECONDS
from .callbacks import log_exception
from .connections import Connections
from .durations import Duration, to_seconds
from .messages import HttpRequest, HttpResponse
from .operations import Operations, key_path, target
from .redirects import Redirect
from .results import GossipcarError, encode_value

RENEWALS = 3
"""Number of renewals per TTL, so that a key survives a failed renewal."""
_EARLY_FRACTION = 0.25
"""The fraction of its delay by which a request may come early, to share a round trip."""
_PIPELINE_LENGTH = 100
"""The most requests in one round trip. Their responses must fit into the socket's buffer while the client sends."""


@dataclass(eq=False)
class KeptKey:
    """A key that the keeper renews, or writes again if it has disappeared. Times are monotonic seconds."""

    key: str
    value: bytes
    ttl: float
    redirect: Redirect | None
    """The redirect of the first write. The renewals end with it, or they would write a test's key to a real node."""
    etag: str = ""
    is_lost: bool = False
    """Whether the latest renewal found no value, or another client's."""
    earliest: float = 0.0
    """From when the next request may join those of other keys."""
    due: float = 0.0

    def schedule(self, at_most: float = math.inf) -> None:
        """Plans the next request after the usual delay, or in `at_most` seconds if that is sooner."""
        delay = min(self.ttl / RENEWALS, at_most)
        self.due = time.monotonic() + delay
        self.earliest = self.due - delay * _EARLY_FRACTION

    def next_request(self) -> HttpRequest:
        """Returns the key's renewal, or its write if it is lost."""
        if self.is_lost:
            return HttpRequest("PUT", target(key_path(self.key), ttl=self.ttl), self.value, {"If-None-Match": "*"})
        return HttpRequest("POST", target("/renew", k=self.key, ttl=self.ttl), None, {"If-Match": self.etag})

    def on_response(self, response: HttpResponse) -> None:
        """Takes the response to `next_request`, and plans the following request."""
        if response.status < 300:
            self.etag, self.is_lost = response.header("ETag"), False
            self.schedule()
        elif response.status not in (404, 412):
            self.schedule(RETRY_SECONDS)
        elif self.is_lost:
            # The key has a value. Try a renewal next, because a peer may have brought this client's value back.
            self.is_lost = False
            self.schedule()
        else:
            self.is_lost = True
            self.schedule(0)


class Keeper(ABC):
    """Keeps keys alive from `add` to `remove`. A subclass provides the thread or task. Thread-safe."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._operations = Operations(connections)
        self._lock = threading.RLock()
        self._keys: set[KeptKey] = set()
        self._next_round: float | None = None
        """When `run` next looks for due keys, in monotonic seconds; None if it has ended."""

    @abstractmethod
    def _start(self) -> None:
        """Starts a thread or task for `run`."""

    @abstractmethod
    async def _sleep(self, seconds: float) -> None:
        """Returns after `seconds`, or once `_wake` has been called since the last return."""

    @abstractmethod
    def _wake(self) -> None: ...

    async def add(self, key: str, value: bytes | str, ttl: Duration) -> KeptKey:
        """Writes a value, and renews it from now on. Raises the errors of `put`."""
        kept = KeptKey(key, encode_value(value), to_seconds(ttl), self._connections.redirect)
        kept.schedule()
        written = await self._operations.put(key, kept.value, ttl=ttl)
        kept.etag = written.etag
        with self._lock:
            was_idle = self._next_round is None
            if self._next_round is None:
                self._next_round = kept.due
            elif kept.due < self._next_round:
                self._wake()
            self._keys.add(kept)
        if was_idle:
            self._start_for(kept)
        return kept

    def _start_for(self, kept: KeptKey) -> None:
        # Without the lock, so that a new thread runs straight to its sleep. If uWSGI forks while a thread waits for
        # the GIL, the workers hang.
        try:
            self._start()
        except BaseException:
            with self._lock:
                self._next_round = None
                self._keys.discard(kept)
            raise

    async def remove(self, kept: KeptKey) -> None:
        """Ends a key's renewals, and deletes its value. If no node answers, the value expires by itself."""
        with self._lock:
            self._keys.discard(kept)
            if not self._keys:
                self._wake()
        with suppress(GossipcarError):
            await Operations(self._connections, retry=False).delete(kept.key, if_match=kept.etag)

    async def run(self) -> None:
        """Renews keys when they are due, until no key is left."""
        while True:
            with self._lock:
                self._keys -= {kept for kept in self._keys.copy() if kept.redirect and kept.redirect.has_ended}
                keys = [*self._keys]
                next_round = self._next_round = min((kept.due for kept in keys), default=None)
            if next_round is None:
                return
            now = time.monotonic()
            if now < next_round:
                await self._sleep(next_round - now)
            else:
                await self._renew_all([kept for kept in keys if kept.earliest <= now])

    async def _renew_all(self, keys: list[KeptKey]) -> None:
        keys.sort(key=lambda kept: kept.due)
        try:
            while keys:
                await self._renew([kept for kept in keys[:_PIPELINE_LENGTH] if kept in self._keys])
                del keys[:_PIPELINE_LENGTH]
        except Exception as error:  # also a bug, or all keys of the client would expire
            if not isinstance(error, GossipcarError):
                log_exception("a renewal failed")
            for kept in keys:
                kept.schedule(RETRY_SECONDS)

    async def _renew(self, keys: Sequence[KeptKey]) -> None:
        """Sends each key's next request. A key that gets no response stays due."""
        if not keys:
            return
        responses = await self._connections.send_pipelined([kept.next_request() for kept in keys])
        for kept, response in zip(keys, responses, strict=False):
            etag = kept.etag
            kept.on_response(response)
            if kept.etag != etag and kept not in self._keys:
                await self.remove(kept)  # it was removed during this write, so its delete had the old ETag
