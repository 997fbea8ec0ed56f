"""The parts that all HTTP writes share: size limits, the TTL, the wait for acks, and the errors of the store."""

import math
import time
from collections.abc import Callable, Mapping

from gossip.api.conditions import condition_failed
from gossip.api.parameters import parse_seconds
from gossip.api.services import ApiServices
from gossip.clock import MICROS
from gossip.http.request import BodyLimit
from gossip.http.response import HttpError, Response, text_response
from gossip.metrics import Metrics
from gossip.service.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS, WriteRecord
from gossip.settings import PEER_COUNT
from gossip.store.entry import MAX_TTL_SECONDS, encode_attributes
from gossip.store.errors import ConditionFailed, IsCounter, NotAnInteger, StoreFull, WriteRefused
from gossip.store.store import Store
from gossip.sync.acks import PendingWrite

ABSENT = text_response(404, "none of the keys asked for is in the map")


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
    return HttpError(
        503, "this node is stopping and accepts no more writes; try again at another node", (("Retry-After", "1"),)
    )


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


class Write:
    """An HTTP request that writes: the keyspace to write to, and the wait for acks that `wait=` asks for."""

    def __init__(self, services: ApiServices, parameters: Mapping[str, str]) -> None:
        """Parses the URL parameters `wait` (how many peers must ack) and `timeout` (seconds). Raises HttpError 422."""
        self.keyspace = services.keyspace
        self._wait: _AckWait | None = None
        if "wait" not in parameters:
            return
        seconds = parse_seconds(parameters.get("timeout", str(WAIT_SECONDS)))
        if not PEER_COUNT.fullmatch(parameters["wait"]):
            raise HttpError(422, "wait must be a number of peers, majority or all, for example wait=2")
        if seconds is None or seconds > MAX_WAIT_SECONDS:
            raise HttpError(
                422, f"timeout must be a number of seconds, up to {MAX_WAIT_SECONDS:g}, for example timeout=1"
            )
        record = services.new_write_record()
        self.keyspace = services.keyspace.recording(record)
        self._wait = _AckWait(record, parameters["wait"], seconds, services.metrics)

    @property
    def waits(self) -> bool:
        """Whether the response waits for the acks of peers."""
        return self._wait is not None

    def respond(self, response: Response, after_wait: Callable[[Response], Response] | None = None) -> Response:
        """Returns the response to the write. With `wait=`, the connection holds it back until peers have acked.

        `after_wait` is called with the response after the wait for acks, and returns the response to send.
        """
        if self._wait is None:
            return response
        self._wait.after_wait = after_wait
        return response._replace(pending=self._wait)


class _AckWait:
    """Holds an HTTP response back until peers have acked its write. Implements `gossip.http.response.Pending`."""

    _write: PendingWrite

    def __init__(self, record: WriteRecord, wanted: str, seconds: float, metrics: Metrics) -> None:
        self.after_wait: Callable[[Response], Response] | None = None
        self._record = record
        self._wanted = wanted
        self._seconds = seconds
        self._metrics = metrics

    def start(self, on_done: Callable[[], object] | None = None) -> float:
        """Sends the write to the peers, and returns the deadline for their acks, in monotonic seconds.

        `on_done` is called on the replicator thread if the wait ends before the deadline.
        """
        self._write = self._record.start(self._wanted, time.monotonic() + self._seconds, on_done)
        return self._write.deadline

    @property
    def is_done(self) -> bool:
        """Whether enough peers have acked the write, or its deadline has passed."""
        return self._write.is_done

    def complete(self, response: Response) -> Response:
        """Returns the response with the number of acks in a header, and with status 202 if they are too few."""
        acks = self._write.wait()
        if not acks.is_enough:
            self._metrics.unacked_writes.add("http")
        status = response.status if acks.is_enough else 202
        headers = (*response.headers, ("Gossip-Confirmed", str(acks.peers)))
        response = Response(status, response.body, response.content_type, headers)
        return self.after_wait(response) if self.after_wait else response
