"""`get_or_compute`: a read-through cache that prevents a cache stampede.

A value is *stale* in the last `patience` seconds of its TTL. A *claim* is the lock key `claim/<key>`, whose creator
computes the missing or stale value.

Invariants:
- One winner: the claim is an atomic command, and is released only after the value's wait for acks.
- The claim only saves work: if the node can't grant it, the caller computes without it.
- Compare-and-swap: the result is stored only if the key is as it was before the computation.
- No lost result: once the value is computed, the node's failures are warnings. An invalid argument still raises.
- No convoy: if the value can't be stored, its claim is marked *unstored*, and the waiting callers compute at once.
  They would otherwise take the claim one after the other, in a queue without a bound.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from inspect import isawaitable
from typing import NamedTuple

from .connections import Connections
from .durations import Duration, to_seconds
from .messages import parsing_response
from .operations import Operations, key_path
from .results import ConditionFailed, GossipcarError, NotConfirmed, NotReachable, RequestRefused, Written, encode_value

type Compute = Callable[[], bytes | str | Awaitable[bytes | str]]
type Ttl = Duration | Callable[[bytes], Duration | Awaitable[Duration]]
"""For how long a computed value is fresh, or a function that gets the value and returns that duration."""

_CLAIM = "claim/"
_POLL_SECONDS = 0.05
"""Seconds between the reads of a caller that waits for another caller's value."""
_NEW_CLAIM_SECONDS = 3.0
"""TTL of a claim until its winner extends it to `patience`. A call that was cancelled or timed out while it waited for
acks never learns that it has won, and blocks the others only this long."""
_COMPUTING, _UNSTORED = b"computing", b"unstored"
"""The values of a claim. The second is no longer than the first, so that it fits into a full map."""
_UNSTORED_SECONDS = 1.0
"""TTL of an unstored claim, in which the waiting callers read it."""


class _Cached(NamedTuple):
    value: bytes
    etag: str
    is_stale: bool


class ComputingOperations(Operations):
    """The map operations, and `get_or_compute`, which is built on them."""

    def __init__(self, connections: Connections) -> None:
        super().__init__(connections)
        self._claims = Operations(connections, retry=False)
        """For writes of claims. They only save work, so they don't wait for a node that restarts."""

    async def get_or_compute(self, key: str, compute: Compute, *, ttl: Ttl, patience: Duration = 30.0) -> bytes:
        """Returns the value of a key. If it is missing or older than `ttl` seconds, stores and returns `compute()`.

        Of concurrent callers in all pods, one computes the value. The others wait, or get the old value, which stays in
        the map for `patience` seconds beyond `ttl`. After `patience` seconds without a result, another caller takes
        over. `ttl` may be a function, which gets the computed value as bytes, and returns the duration.

        The result isn't stored if the key has changed during the computation. If the node fails to store it, the client
        warns. The caller gets the result in both cases. With `AsyncClient`, `compute` may be a coroutine function.

        Raises RequestRefused, after the computation, if `ttl` plus `patience` is not a valid TTL.
        """
        claim_key, own_claim, patience = _CLAIM + key, None, to_seconds(patience)
        while True:
            cached = await self._read_cached(key, patience)
            if cached and not cached.is_stale:
                return cached.value
            # Read the claim first, because a read needs no other pod.
            if claim := await self.entry(claim_key):
                if cached:
                    return cached.value
                if claim.value == _UNSTORED:
                    break
                await self._connections.sleep(_POLL_SECONDS)
                continue
            with suppress(ConditionFailed):
                own_claim = await self._claim(claim_key, min(patience, _NEW_CLAIM_SECONDS))
                break
        try:
            if own_claim:
                with suppress(GossipcarError):
                    own_claim = await self._claims.renew(claim_key, patience, if_match=own_claim)
            return await self._refresh(key, compute, ttl, patience, own_claim)
        finally:
            if own_claim:
                with suppress(GossipcarError):
                    await self._claims.delete(claim_key, if_match=own_claim)

    async def _claim(self, claim_key: str, ttl: float) -> str | None:
        """Returns the ETag of a new claim, or None if the node fails. Raises ConditionFailed if a claim exists."""
        try:
            written = await _swap(self._claims, claim_key, _COMPUTING, ttl, old=None)
        except NotReachable:
            return None
        except RequestRefused as refused:
            if refused.status < 500:
                raise
            return None
        return written.etag

    async def _refresh(self, key: str, compute: Compute, ttl: Ttl, patience: float, own_claim: str | None) -> bytes:
        """Computes, stores and returns the value, unless the holder of an earlier claim has just stored one."""
        cached = await self._read_cached(key, patience)
        if cached and not cached.is_stale:
            return cached.value
        computed = compute()
        value = encode_value(await computed if isawaitable(computed) else computed)
        fresh_for = ttl(value) if callable(ttl) else ttl
        fresh_seconds = to_seconds(await fresh_for if isawaitable(fresh_for) else fresh_for)
        try:
            await _swap(self, key, value, fresh_seconds + patience, old=cached)
        except ConditionFailed:
            pass  # a write or a delete came during the computation, and is newer than the result
        except GossipcarError as error:
            if isinstance(error, RequestRefused) and error.status == 422:
                raise  # an invalid TTL, with which no later call would store a value either
            if own_claim and isinstance(error, RequestRefused):
                with suppress(GossipcarError):  # the mark has a new ETag, so the claim's release leaves it
                    await self._claims.put(_CLAIM + key, _UNSTORED, ttl=_UNSTORED_SECONDS, if_match=own_claim)
            await self._connections.warn(f"get_or_compute could not store its value: {error}")
        return value

    async def _read_cached(self, key: str, patience: float) -> _Cached | None:
        """Returns the value of a key, or None if the key is absent. A value without a TTL is never stale."""
        # Imported here, because importing `email` at the top would slow down the command line tool.
        from email.utils import parsedate_to_datetime

        response = await self._request("GET", key_path(key))
        if not response.found:
            return None
        # Take the current time from the node's Date header, because the expiry time is by the node's clock.
        with parsing_response(response.url):
            now = parsedate_to_datetime(response.header("Date")).timestamp()
            expiry = response.headers.get("gossip-expiry")
            is_stale = expiry is not None and int(expiry) / 1e6 - now <= patience
        return _Cached(response.body, response.header("ETag"), is_stale)


async def _swap(operations: Operations, key: str, value: bytes, ttl: float, old: _Cached | None) -> Written:
    """Writes a value if the key still has `old` in the pods that answer. Raises ConditionFailed otherwise."""
    etag = old.etag if old else None
    try:
        return await operations.put(key, value, ttl=ttl, if_match=etag, if_none_match=etag is None, wait="all")
    except NotConfirmed as unacked:
        written: Written = unacked.result
        return written
