"""The parts that all HTTP writes share: size limits, the TTL, the wait for acks, and the errors of the store.

- One winner: with `wait=all` or `wait=majority`, a write that depends on the old value runs as an atomic command.
- No false win: an atomic command whose outcome is unknown gets 504, not 202, because clients take each 2xx for success.
"""

import math
import time
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, TypeVar

from gossip.api.conditions import condition_failed
from gossip.api.parameters import parse_seconds
from gossip.api.services import ApiServices
from gossip.atomic.errors import AtomicFailed, Unconfirmed
from gossip.clock import MICROS
from gossip.http.request import BodyLimit
from gossip.http.response import HttpError, Response, text_response
from gossip.metrics import Metrics
from gossip.service.keyspace import Keyspace
from gossip.service.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS, WriteRecord
from gossip.settings import PEER_COUNT
from gossip.store.entry import MAX_TTL_SECONDS, encode_attributes
from gossip.store.errors import ConditionFailed, IsCounter, NotAnInteger, StoreFull, WriteRefused
from gossip.store.store import Store
from gossip.sync.acks import Acks, PendingWrite

T = TypeVar("T")

ABSENT = text_response(404, "none of the keys asked for is in the map")

_RETRY_SOON = (("Retry-After", "1"),)


def value_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a request body that is one value."""
    message = "the value is too long (limit {} bytes); write a shorter one, or raise MAX_VALUE_BYTES on all nodes"
    return BodyLimit(services.store.limits.value_bytes, message)


def json_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a JSON body with several values. The largest value fits, also in Base64."""
    limit = 2 * services.store.limits.value_bytes + 65_536
    return BodyLimit(limit, "the body is too long (limit {} bytes); write fewer values at once")


def write_error(store: Store, error: WriteRefused) -> HttpError:
    """Returns the HTTP error for a write that the store has refused."""
    if isinstance(error, StoreFull):
        limits = (
            f"keys and values may take {store.limits.store_bytes} bytes, and there may be {store.limits.entries} keys"
        )
        return HttpError(507, f"the map is full: {limits}; delete some, or raise MAX_STORE_BYTES at all nodes")
    if isinstance(error, NotAnInteger):
        return HttpError(409, "you can't add to the value: it is not a whole number, or it has spaces or line breaks")
    if isinstance(error, IsCounter):
        return HttpError(409, "you can't renew a counter; add 0 to it with a ttl instead: POST /add?k=<key>&n=0&ttl=30")
    if isinstance(error, ConditionFailed):
        return condition_failed()
    if isinstance(error, Unconfirmed):
        return HttpError(504, str(error))
    if isinstance(error, AtomicFailed):
        return HttpError(503, str(error), _RETRY_SOON)
    return HttpError(503, "this node is stopping and accepts no more writes; try again at another node", _RETRY_SOON)


def parse_attributes(store: Store, parameters: Mapping[str, str], content_type: bytes = b"") -> bytes:
    """Returns the encoded metadata of a value written now: its content type and its expiry.

    The expiry comes from the query parameter `ttl`, in seconds. Raises HttpError 422.
    """
    expiry = expiry_after(store, parse_seconds(parameters["ttl"])) if "ttl" in parameters else 0
    return encode_attributes(expiry, content_type)


def expiry_after(store: Store, ttl: float | None, parameter: str = "ttl") -> int:
    """Returns the time `ttl` seconds from now, in microseconds since the Unix epoch.

    Raises HttpError 422 for an invalid `ttl`; the message calls it by the name `parameter`.
    """
    if ttl is None or not 0 < ttl <= MAX_TTL_SECONDS:
        allowed = f"a positive number of seconds, up to {MAX_TTL_SECONDS}"
        raise HttpError(422, f"{parameter} must be {allowed}, for example {parameter}=30")
    return store.clock.wall() + math.ceil(ttl * MICROS)


class _Wait(NamedTuple):
    """The URL parameters `wait` and `timeout` of a write."""

    wanted: str
    """How many peers must ack the write: a number, `majority` or `all`."""
    seconds: float


def _parse_wait(parameters: Mapping[str, str]) -> _Wait:
    seconds = parse_seconds(parameters.get("timeout", str(WAIT_SECONDS)))
    if not PEER_COUNT.fullmatch(parameters["wait"]):
        raise HttpError(422, "wait must be a number of peers, majority or all, for example wait=2")
    if seconds is None or seconds > MAX_WAIT_SECONDS:
        raise HttpError(422, f"timeout must be a number of seconds, up to {MAX_WAIT_SECONDS:g}, for example timeout=1")
    return _Wait(parameters["wait"], seconds)


class Write:
    """An HTTP request that writes: the keyspace to write to, and the wait for acks that `wait=` asks for."""

    def __init__(self, services: ApiServices, parameters: Mapping[str, str]) -> None:
        """Parses the URL parameters `wait` (how many peers must ack) and `timeout` (seconds). Raises HttpError 422."""
        self._services = services
        self.keyspace = services.keyspace
        self._pending: _AckWait | None = None
        self._atomic_acks: Acks | None = None
        """The acks of a write that has run as an atomic command, which waits for them itself."""
        if "wait" in parameters:
            record = services.new_write_record()
            self.keyspace = services.keyspace.recording(record)
            self._pending = _AckWait(record, _parse_wait(parameters), services.metrics)

    @property
    def waits(self) -> bool:
        """Whether the response waits for the acks of peers."""
        return self._pending is not None

    def run(self, keys: Collection[bytes], command: Callable[[Keyspace], T], is_conditional: bool) -> T:
        """Returns the result of `command`, which writes `keys`. Raises HttpError if the write is refused.

        A conditional write may reserve its keys at all nodes, and must then be on a worker thread (`routes.py`).
        """
        atomic, wait = self._services.atomic, self._pending and self._pending.wait
        try:
            if is_conditional and wait and atomic.decides(wait.wanted) and atomic.fits(keys):
                return atomic.run(keys, command, wait=wait.wanted, on_acks=self._note_acks)
            return command(self.keyspace)
        except WriteRefused as error:
            raise write_error(self._services.store, error) from None

    def _note_acks(self, acks: Acks) -> None:
        self._atomic_acks = acks

    def respond(self, response: Response, after_wait: Callable[[Response], Response] | None = None) -> Response:
        """Returns the response to the write. With `wait=`, the connection holds it back until peers have acked.

        `after_wait` is called with the response after the wait for acks, and returns the response to send.
        """
        if self._pending is None:
            return response
        self._pending.after_wait = after_wait
        if self._atomic_acks is not None:
            return self._pending.with_acks(response, self._atomic_acks)
        return response._replace(pending=self._pending)


class _AckWait:
    """Holds an HTTP response back until peers have acked its write. Implements `gossip.http.response.Pending`."""

    _write: PendingWrite

    def __init__(self, record: WriteRecord, wait: _Wait, metrics: Metrics) -> None:
        self.after_wait: Callable[[Response], Response] | None = None
        self.wait = wait
        self._record = record
        self._metrics = metrics

    def start(self, on_done: Callable[[], object] | None = None) -> float:
        """Sends the write to the peers, and returns the deadline for their acks, in monotonic seconds.

        `on_done` is called on the replicator thread if the wait ends before the deadline.
        """
        self._write = self._record.start(self.wait.wanted, time.monotonic() + self.wait.seconds, on_done)
        return self._write.deadline

    @property
    def is_done(self) -> bool:
        """Whether enough peers have acked the write, or its deadline has passed."""
        return self._write.is_done

    def complete(self, response: Response) -> Response:
        """Blocks until the wait for acks has ended, and returns the response to send."""
        return self.with_acks(response, self._write.wait())

    def with_acks(self, response: Response, acks: Acks) -> Response:
        """Returns the response with the number of acks in a header, and with status 202 if they are too few."""
        if not acks.is_enough:
            self._metrics.unacked_writes.add("http")
        status = response.status if acks.is_enough else 202
        headers = (*response.headers, ("Gossip-Confirmed", str(acks.peers)))
        response = Response(status, response.body, response.content_type, headers)
        return self.after_wait(response) if self.after_wait else response
