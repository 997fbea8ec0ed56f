"""The parts that all HTTP writes share: size limits, the TTL, the wait for acks, and the errors of the store.

- One winner: with `wait=all` or `wait=majority`, a write that depends on the old value runs as an atomic command.
- No false win: a conditional write whose outcome is unknown gets 504, because clients take 202 for success. For
  the same reason, an unacked delete of absent keys keeps its 404, or gets 504 with `wait=majority`.
"""

import math
from collections.abc import Callable, Collection, Mapping
from functools import lru_cache, partial
from typing import Any

from gossip.atomic.errors import AtomicFailed, Unconfirmed
from gossip.clock import MICROS, UnixMicros
from gossip.frontends.http.formats.conditions import condition_failed
from gossip.frontends.http.formats.url import key_error
from gossip.frontends.http.parameters import ACK_TIMEOUT, TTL, WAIT
from gossip.frontends.http.services import ApiServices
from gossip.input.errors import InputTooLarge, InvalidInput
from gossip.keyspace.attributes import Attributes, make_attributes
from gossip.keyspace.effect import CONDITIONAL, PLAIN, Effect, Traits
from gossip.keyspace.executor import Client, NotBootstrapped
from gossip.keyspace.keys import InvalidKey
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace, is_absent, is_present
from gossip.keyspace.pending import NO_ACKS_NEEDED, Pending
from gossip.net.http import reasons
from gossip.net.http.request import BodyLimit
from gossip.net.http.response import HttpError, Response, text_response
from gossip.pubsub.errors import PublicationTooLong, PublishBufferFull
from gossip.store.entries.collection import DamagedCollection
from gossip.store.entries.entry import Condition
from gossip.store.entries.value_types import ANY_COLLECTION
from gossip.store.errors import (
    ConditionFailed,
    IsCounter,
    KindTooLarge,
    NotAnInteger,
    OutOfRange,
    StoreDraining,
    StoreFull,
    WriteRefused,
    row_for,
)
from gossip.store.store import Store
from gossip.sync.push.acks import Acks
from gossip.sync.push.wait_setting import WaitSetting

type _Change = Callable[[Response], Response]

type Finish = Callable[[], Response]
"""Blocks until the peers have answered a write that has begun, and returns its response."""

ABSENT = text_response(404, "none of the keys asked for is in the map", reasons.headers(reasons.ABSENT))

_NO_ATTRIBUTES = make_attributes()
_TOO_MANY_MESSAGES = (
    "too many messages: those of the last two seconds may take a sixteenth of MAX_STORE_BYTES; publish fewer, or raise "
    "it on all nodes"
)
_RETRY_SOON = (("Retry-After", "1"),)


def value_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a request body that is one value."""
    message = "the value is too long (limit {} bytes); write a shorter one, or raise MAX_VALUE_BYTES"
    return BodyLimit(services.store.limits.value_bytes, message)


def json_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a JSON body with several values. The largest value fits, also in Base64."""
    limit = 2 * services.store.limits.value_bytes + 65_536
    return BodyLimit(
        limit, "the body is too long (limit {} bytes); write fewer values at once, or raise MAX_VALUE_BYTES"
    )


def _full(store: Store, _: WriteRefused) -> HttpError:
    limits = f"keys and values may take {store.limits.store_bytes} bytes, and there may be {store.limits.entries} keys"
    advice = "delete some, check that CACHE_PREFIXES lists your cache, or raise MAX_STORE_BYTES at all nodes"
    return HttpError(507, f"the map is full: {limits}; {advice}")


def _always(status: int, text: str = "") -> Callable[[Store, WriteRefused], HttpError]:
    """Returns a row with this status and this text, by default the refusal's own."""
    return lambda _, error: HttpError(status, text or str(error), _RETRY_SOON if status == 503 else ())


REFUSALS: dict[type[WriteRefused], Callable[[Store, Any], HttpError]] = {
    StoreFull: _full,
    KindTooLarge: _always(507),
    StoreDraining: _always(503, "this node is stopping and accepts no more writes; try again at another node"),
    NotBootstrapped: _always(503),
    AtomicFailed: _always(503),
    Unconfirmed: _always(504),
    ConditionFailed: lambda *_: condition_failed(),
    InvalidKey: lambda _, error: key_error(error),
    NotAnInteger: _always(409, "you can't add to the value: it is not a whole number, or it has spaces or line breaks"),
    OutOfRange: _always(409, "the total would be out of range; add less"),
    IsCounter: _always(409, "you can't renew a counter; add 0 to it with a ttl instead: POST /add?k=<key>&n=0&ttl=30"),
    DamagedCollection: _always(409, f"the key holds a damaged {ANY_COLLECTION}; delete it"),
    PublicationTooLong: lambda _, error: HttpError(413, str(error)),
    PublishBufferFull: _always(503, _TOO_MANY_MESSAGES),
}


def report_refusal(services: ApiServices, error: WriteRefused) -> HttpError:
    """Returns the HTTP error for a refused request, and counts the refusal if the store is full."""
    if isinstance(error, StoreFull):
        services.count_refused_write("http", error.key)
    return row_for(error, REFUSALS)(services.store, error)


def input_error(error: InvalidInput) -> HttpError:
    """Returns the HTTP error for a body or a content type that can't be used."""
    return HttpError(413 if isinstance(error, InputTooLarge) else 422, str(error))


def parse_attributes(store: Store, parameters: Mapping[str, str], content_type: bytes = b"") -> Attributes:
    """Returns the attributes of a value written now: its content type and its expiry.

    The expiry comes from the query parameter `ttl`, in seconds. Raises HttpError 422.
    """
    if TTL.name in parameters:
        return make_attributes(expiry_after(store, TTL.read(parameters)), content_type=content_type)
    return make_attributes(content_type=content_type) if content_type else _NO_ATTRIBUTES


def expiry_after(store: Store, ttl: float | None) -> UnixMicros:
    """Returns the time `ttl` seconds from now. Raises HttpError 422 for an invalid `ttl`, as a JSON body may have."""
    return store.clock.wall() + math.ceil(TTL.check(ttl) * MICROS)


def _unchanged(response: Response) -> Response:
    return response


@lru_cache(maxsize=16)
def _parse_wait(wait: str, timeout: str) -> tuple[WaitSetting, float]:
    """Parses `wait=` and `timeout=`, which an application repeats in each write. Raises HttpError 422."""
    return WAIT.read({WAIT.name: wait}), ACK_TIMEOUT.read({ACK_TIMEOUT.name: timeout})


class Write:
    """An HTTP request that writes: its executor, and the wait for acks that `wait=` asks for."""

    def __init__(
        self, services: ApiServices, parameters: Mapping[str, str], effect: Effect, condition: Condition | None = None
    ) -> None:
        """Parses the URL parameters `wait` and `timeout`. Raises HttpError 422.

        `effect` is the one that the write has without a `condition`. The request waits for the bootstrap here, so
        that it neither holds its body nor begins its TTL meanwhile.
        """
        self._services = services
        self._executor, self._effect = services.executor, CONDITIONAL if condition else effect
        self._only_creates = condition is is_absent
        self.waits = WAIT.name in parameters
        """Whether the response waits for acks."""
        if self.waits:
            wanted, seconds = _parse_wait(WAIT.text(parameters), ACK_TIMEOUT.text(parameters))
            record, unacked = services.new_write_record(wanted, is_http=True), services.metrics.unacked_writes
            client = Client(record, lambda writes, _: unacked.add("http", writes), ack_seconds=seconds)
            self._executor = services.executor.for_client(client)
        self.replica = self._executor.replica_for(self._effect)
        """The local replica, only for reading."""

    def run[T](
        self,
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        respond: Callable[[T], Response],
        traits: Traits = PLAIN,
        after_plain_wait: _Change = _unchanged,
    ) -> Response:
        """Runs `command`, which writes `keys`, and returns the response that `respond` makes of its result.

        With `wait=`, blocks until peers have acked. `after_plain_wait` gets the response after the wait of a command
        that has not reserved its keys, and returns the response to send.
        """
        return self.start(command, keys, respond, traits, after_plain_wait)()

    def start[T](
        self,
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        respond: Callable[[T], Response],
        traits: Traits = PLAIN,
        after_plain_wait: _Change = _unchanged,
    ) -> Finish:
        """Does the part of `run` before the wait, and returns the rest. A caller can drop a large body in between."""
        if not keys:  # a bulk write, which must be replicated while it runs
            self._executor.await_access(self._effect, is_slow=True)
        if self._only_creates:
            traits = traits._replace(refused_if=is_present)
        outcome = self._executor.run(command, keys, self._effect, len(keys) > MAX_SHORT_WRITES, traits)
        if isinstance(outcome, Pending):
            return partial(self._finish_job, outcome.then(respond), after_plain_wait)
        return partial(self._finish_plain, respond(outcome), not keys, after_plain_wait)

    def _finish_plain(self, response: Response, is_bulk: bool, after_wait: _Change) -> Response:
        if acks := self._executor.await_acks(is_bulk):
            return after_wait(self._with_acks(response, acks))
        return self._with_acks(response, NO_ACKS_NEEDED) if self.waits else response

    def _finish_job(self, outcome: Pending[Response], after_plain_wait: _Change) -> Response:
        outcome.start()
        try:
            response = self._with_acks(outcome.result(), outcome.acks)
        except WriteRefused as error:
            return report_refusal(self._services, error).response
        return response if outcome.has_reserved else after_plain_wait(response)

    def _with_acks(self, response: Response, acks: Acks) -> Response:
        """Returns a write's response with the number of acks in a header, and with status 202 if they are too few."""
        was_absent = response.status == ABSENT.status
        if was_absent and acks.is_enough:
            return response
        if was_absent and self._executor.fails_without_acks:
            return report_refusal(self._services, Unconfirmed()).response
        status = response.status if acks.is_enough or was_absent else 202
        headers = (*response.headers, ("Gossip-Confirmed", str(acks.peers)))
        return Response(status, response.body, response.content_type, headers)
