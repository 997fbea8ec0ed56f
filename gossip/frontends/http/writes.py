"""The parts that all HTTP writes share: size limits, the TTL, the wait for acks, and the errors of the store.

- One winner: with `wait=all` or `wait=majority`, a write that depends on the old value runs as an atomic command.
- No false win: a conditional write whose outcome is unknown gets 504, because clients take 202 for success.
"""

import math
import time
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import NamedTuple, TypeVar

from gossip.atomic.errors import AtomicFailed, Unconfirmed
from gossip.clock import MICROS
from gossip.frontends.http.formats.conditions import condition_failed
from gossip.frontends.http.formats.parameters import parse_seconds
from gossip.frontends.http.services import ApiServices
from gossip.keyspace.attributes import (
    Attributes,
    make_attributes,
)
from gossip.keyspace.effect import CHECKED, CONDITIONAL, OVERWRITE, Effect
from gossip.keyspace.executor import PLAIN, Client, Executor, NotBootstrapped, Traits
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.keyspace.pending import Pending
from gossip.keyspace.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS, WriteRecord
from gossip.net.http.request import BodyLimit
from gossip.net.http.response import HttpError, Response, text_response
from gossip.settings import PEER_COUNT
from gossip.store.entries.entry import MAX_TTL_SECONDS
from gossip.store.errors import ConditionFailed, IsCounter, NotAnInteger, StoreFull, WriteRefused
from gossip.store.store import Condition, Store
from gossip.sync.push.acks import Acks, PendingWrite

T = TypeVar("T")

_AfterWait = Callable[[Response], Response]

ABSENT = text_response(404, "none of the keys asked for is in the map")

_NO_ATTRIBUTES = make_attributes()
_RETRY_SOON = (("Retry-After", "1"),)


def value_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a request body that is one value."""
    message = "the value is too long (limit {} bytes); write a shorter one, or raise MAX_VALUE_BYTES"
    return BodyLimit(services.store.limits.value_bytes, message)


def json_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for a JSON body with several values. The largest value fits, also in Base64."""
    limit = 2 * services.store.limits.value_bytes + 65_536
    return BodyLimit(limit, "the body is too long (limit {} bytes); write fewer values at once")


def refusal_error(store: Store, error: WriteRefused) -> HttpError:
    """Returns the HTTP error for a request that the executor or the store has refused."""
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
    if isinstance(error, (AtomicFailed, NotBootstrapped)):
        return HttpError(503, str(error), _RETRY_SOON)
    return HttpError(503, "this node is stopping and accepts no more writes; try again at another node", _RETRY_SOON)


def parse_attributes(store: Store, parameters: Mapping[str, str], content_type: bytes = b"") -> Attributes:
    """Returns the attributes of a value written now: its content type and its expiry.

    The expiry comes from the query parameter `ttl`, in seconds. Raises HttpError 422.
    """
    if "ttl" in parameters:
        return make_attributes(expiry_after(store, parse_seconds(parameters["ttl"])), content_type=content_type)
    return make_attributes(content_type=content_type) if content_type else _NO_ATTRIBUTES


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
    """An HTTP request that writes: its executor, and the wait for acks that `wait=` asks for."""

    def __init__(
        self, services: ApiServices, parameters: Mapping[str, str], effect: Effect, condition: Condition | None = None
    ) -> None:
        """Parses the URL parameters `wait` (how many peers must ack) and `timeout` (seconds). Raises HttpError 422.

        `effect` is the one that the write has without a `condition`. The request is admitted here, so that it neither
        holds its body nor begins its TTL during a wait for the bootstrap.
        """
        self._services = services
        self._executor, self._effect = services.executor, CONDITIONAL if condition else effect
        self.wait = wait = _parse_wait(parameters) if "wait" in parameters else None
        """The acks that the response waits for, if any."""
        if wait:
            self._record, unacked = services.new_write_record(), services.metrics.unacked_writes
            client = Client(wait.wanted, self._record, on_missing_acks=lambda writes, _: unacked.add("http", writes))
            self._executor = services.executor.for_client(client)
        if self._effect is CHECKED:  # a delete, which over HTTP must not wait for the bootstrap
            self._effect = self._executor.atomic_if_possible(OVERWRITE)
        self.replica = self._executor.admit(self._effect)

    def run(
        self,
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        respond: Callable[[T], Response],
        traits: Traits = PLAIN,
        after_wait: _AfterWait | None = None,
    ) -> Response:
        """Runs `command`, which writes `keys`, and returns the response that `respond` makes of its result.

        With `wait=`, the connection holds a successful response back until peers have acked. `after_wait` is called
        with the response after a plain write's wait for acks, and returns the response to send.
        """
        if self._effect is OVERWRITE:  # admitted already, which is all that it needs
            return self.after_plain_write(respond(command(self.replica)), after_wait)
        outcome = self._executor.run(command, keys, self._effect, len(keys) > MAX_SHORT_WRITES, traits)
        if not isinstance(outcome, Pending):
            return self.after_plain_write(respond(outcome), after_wait)
        pending = outcome.then(respond)
        return Response(202, pending=_JobWait(self._executor, pending, partial(self._after_job, pending, after_wait)))

    def after_plain_write(self, response: Response, after_wait: _AfterWait | None = None) -> Response:
        """Returns the response to a write on `replica`. With `wait=`, the connection holds it back for the acks."""
        if self.wait is None or response is ABSENT:
            return response
        if self._executor.needs_acks():
            return response._replace(pending=_AckWait(self._executor, self._record, self.wait, after_wait))
        return _with_acks(response, Acks(peers=0, is_enough=True))

    def _after_job(self, pending: Pending[Response], after_wait: _AfterWait | None) -> Response:
        """Returns the final response for a job that is done. Blocks unless its acks are enough."""
        assert self.wait, "only a write with `wait=` becomes a job"
        try:
            response = pending.result()
        except WriteRefused as error:
            return refusal_error(self._services.store, error).response
        acks = self._executor.acks_of(pending)
        if acks is None:
            return self.after_plain_write(response, after_wait).completed()
        if response is ABSENT:
            return response
        # A commit gives up on a silent peer sooner than the client may want to.
        seconds_left = pending.started + self.wait.seconds - time.monotonic()
        if not acks.is_enough and pending.job.is_confirmed and self._effect < CONDITIONAL and seconds_left > 0:
            self._record.add(pending.job.keys)
            acks = self._record.replicate(self.wait.wanted, seconds_left)
        self._executor.report_acks(acks)
        return _with_acks(response, acks)


class _JobWait:
    """Holds an HTTP response back until its job is done. Implements `AwaitedEvent`."""

    def __init__(self, executor: Executor, pending: Pending[Response], finish: Callable[[], Response]) -> None:
        self._executor = executor
        self._pending = pending
        self._finish = finish

    def start(self, on_done: Callable[[], object] | None = None) -> float:
        """Submits the job, and returns when a worker thread should take the wait over, in monotonic seconds."""
        self._executor.submit([self._pending], on_done)
        return time.monotonic() + MAX_WAIT_SECONDS

    @property
    def is_done(self) -> bool:
        """Whether the job is done, and its response needs neither a fallback nor more acks, which would block."""
        job = self._pending.job
        return job.is_done and job.has_run and job.acks.is_enough and not job.is_slow

    def complete(self, response: Response) -> Response:
        """Blocks until the job is done, and returns its response in place of the given one."""
        if not self._pending.job.is_done:
            self._pending.wait()
        return self._finish()


class _AckWait:
    """Holds an HTTP response back until peers have acked its write. Implements `AwaitedEvent`."""

    _write: PendingWrite

    def __init__(self, executor: Executor, record: WriteRecord, wait: _Wait, after_wait: _AfterWait | None) -> None:
        self._executor = executor
        self._record = record
        self._wait = wait
        self._after_wait = after_wait

    def start(self, on_done: Callable[[], object] | None = None) -> float:
        """Sends the write to the peers, and returns the deadline for their acks, in monotonic seconds.

        `on_done` is called on the replicator thread if the wait ends before the deadline.
        """
        self._write = self._record.start(self._wait.wanted, time.monotonic() + self._wait.seconds, on_done)
        return self._write.deadline

    @property
    def is_done(self) -> bool:
        """Whether enough peers have acked the write, or its deadline has passed."""
        return self._write.is_done

    def complete(self, response: Response) -> Response:
        """Blocks until the wait for acks has ended, and returns the response to send."""
        acks = self._write.wait()
        self._executor.report_acks(acks)
        response = _with_acks(response, acks)
        return self._after_wait(response) if self._after_wait else response


def _with_acks(response: Response, acks: Acks) -> Response:
    """Returns the response with the number of acks in a header, and with status 202 if they are too few."""
    headers = (*response.headers, ("Gossip-Confirmed", str(acks.peers)))
    return Response(response.status if acks.is_enough else 202, response.body, response.content_type, headers)
