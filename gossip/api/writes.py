"""What all writes share: the expiry, the wait for peers, and the response if the store refuses."""

import math
import time
from collections.abc import Mapping

from gossip.api.conditions import condition_failed
from gossip.api.parameters import parse_seconds
from gossip.api.services import ApiServices
from gossip.clock import MICROS
from gossip.http.request import BodyLimit
from gossip.http.response import HttpError, Response, text_response
from gossip.service.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS
from gossip.settings import PEER_COUNT
from gossip.store.entry import MAX_TTL_SECONDS, encode_attributes
from gossip.store.errors import ConditionFailed, IsCounter, NotANumber, StoreFull, WriteRefused
from gossip.store.store import Store

ABSENT = text_response(404, "none of the keys asked for is in the map")


def value_limit(services: ApiServices) -> BodyLimit:
    sentence = "the value is too long (limit {} bytes); write a shorter one, or raise MAX_VALUE_BYTES on all nodes"
    return BodyLimit(services.store.limits.value_bytes, sentence)


def json_limit(services: ApiServices) -> BodyLimit:
    limit = 2 * services.store.limits.value_bytes + 65_536
    return BodyLimit(limit, "the body is too long (limit {} bytes); write fewer values at once")


def write_error(store: Store, error: WriteRefused) -> HttpError:
    if isinstance(error, StoreFull):
        limits = (
            f"keys and values may take {store.limits.store_bytes} bytes, and there may be {store.limits.entries} keys"
        )
        return HttpError(507, f"the map is full: {limits}; delete some, or raise MAX_STORE_BYTES at all nodes")
    if isinstance(error, NotANumber):
        return HttpError(409, "you can't add to the value: it is not a whole number, or it has spaces or line breaks")
    if isinstance(error, IsCounter):
        return HttpError(409, "you can't renew a counter; add 0 to it with a ttl instead: POST /add?k=<key>&n=0&ttl=30")
    if isinstance(error, ConditionFailed):
        return condition_failed()
    return HttpError(
        503, "this node is stopping and accepts no more writes; try again at another node", (("Retry-After", "1"),)
    )


def parse_attributes(store: Store, parameters: Mapping[str, str], content_type: bytes = b"") -> bytes:
    """Returns the attributes of a value written now, with the expiry that `ttl` asks for. Raises HttpError 422."""
    expiry = expiry_after(store, parse_seconds(parameters["ttl"])) if "ttl" in parameters else 0
    return encode_attributes(expiry, content_type)


def expiry_after(store: Store, ttl: float | None, parameter: str = "ttl") -> int:
    """Returns the expiry of a value written now, in microseconds since the Unix epoch. Raises HttpError 422."""
    if ttl is None or not 0 < ttl <= MAX_TTL_SECONDS:
        allowed = f"a positive number of seconds, up to {MAX_TTL_SECONDS}"
        raise HttpError(422, f"{parameter} must be {allowed}, for example {parameter}=30")
    return store.clock.wall() + math.ceil(ttl * MICROS)


class Write:
    """A request that writes: the keyspace for it, and its wait for peers."""

    def __init__(self, services: ApiServices, parameters: Mapping[str, str]) -> None:
        """Parses `wait` and `timeout`. Raises HttpError 422."""
        self._services = services
        self._wanted = parameters.get("wait", "")
        self._record = None
        self.keyspace = services.keyspace
        if "wait" not in parameters:
            return
        seconds = parse_seconds(parameters.get("timeout", str(WAIT_SECONDS)))
        if not PEER_COUNT.fullmatch(self._wanted):
            raise HttpError(422, "wait must be a number of peers, majority or all, for example wait=2")
        if seconds is None or seconds > MAX_WAIT_SECONDS:
            raise HttpError(
                422, f"timeout must be a number of seconds, up to {MAX_WAIT_SECONDS:g}, for example timeout=1"
            )
        self._seconds = seconds
        self._record = services.new_write_record()
        self.keyspace = services.keyspace.recording(self._record)

    @property
    def waits(self) -> bool:
        """Whether the response waits for peers."""
        return self._record is not None

    def respond(self, response: Response) -> Response:
        """Returns the response once enough peers have acked the write; with status 202 if too few have."""
        if self._record is None:
            return response
        acks = self._record.start(self._wanted, time.monotonic() + self._seconds).wait()
        if not acks.is_enough:
            self._services.metrics.unacked_writes.add("http")
        headers = (*response.headers, ("Gossip-Confirmed", str(acks.peers)))
        return response._replace(status=response.status if acks.is_enough else 202, headers=headers)
