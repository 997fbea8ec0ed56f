"""The read-modify-write endpoints: `/add` adds to a counter, `/renew` sets a new TTL, and `/take` gets and deletes."""

from contextlib import suppress
from functools import partial

from gossip.clock import UnixMicros
from gossip.frontends.http.formats.collections_json import max_collection_bytes
from gossip.frontends.http.formats.conditions import write_condition
from gossip.frontends.http.formats.encoding import JSON, etag, value_response
from gossip.frontends.http.formats.url import parse_query
from gossip.frontends.http.parameters import AMOUNT, TTL
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.writes import ABSENT, Write, expiry_after, parse_attributes
from gossip.keyspace.attributes import Attributes, Item, with_expiry
from gossip.keyspace.effect import CONDITIONAL, IN_PLACE, INCREMENT, SHOWS_VERSION
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.policy import CACHED
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, Response
from gossip.store.counters.pn_counter import MAX_COUNTER_KEY_BYTES
from gossip.store.entries.entry import Condition, Entry
from gossip.store.errors import StoreDraining


def add_to_counter(services: ApiServices, request: Request) -> Response:
    """Adds the query parameter `n`, 1 by default, to a counter. Returns the counter's total at this node as JSON."""
    _refuse_body(request)
    keys, parameters = parse_query(request.head.query)
    condition = write_condition(request.head.headers)
    write = Write(services, parameters, INCREMENT, condition)
    if len(keys) != 1 or len(keys[0]) > MAX_COUNTER_KEY_BYTES:
        raise HttpError(422, f"name one counter, with up to {MAX_COUNTER_KEY_BYTES} bytes: POST /add?k=<key>&n=5")
    amount = AMOUNT.read(parameters)
    attributes = parse_attributes(services.store, parameters)

    def with_latest_total(response: Response) -> Response:
        # Peers may have added to the counter during the wait for acks.
        latest = write.replica.peek(keys[0])
        return response._replace(body=(latest.value or b"", b"\n")) if latest else response

    return write.run(
        lambda keyspace: _add(keyspace, keys[0], amount, attributes, condition),
        keys,
        lambda total: Response(200, (b"%d\n" % total,), JSON),
        after_plain_wait=with_latest_total,
    )


def _add(keyspace: Keyspace, key: bytes, amount: int, attributes: Attributes, condition: Condition | None) -> int:
    total, policy = keyspace.add(key, amount, attributes, condition), keyspace.policy_of(key)
    if policy.is_by_prefix:
        keyspace.apply_policy(key)
    # The shards of an evictable counter have no TTLs of their own, so `ttl` renews the whole counter.
    if policy is CACHED and (expires_at := Item(b"", attributes).expires_at):
        with suppress(StoreDraining):  # the increment is made, so the request must not fail
            keyspace.change_attributes(key, partial(with_expiry, expires_at=expires_at))
    return total


def renew_value(services: ApiServices, request: Request) -> Response:
    """Makes a value expire in `ttl` seconds from now: 204, or 404 if there is no value."""
    _refuse_body(request)
    keys, parameters = parse_query(request.head.query)
    condition = write_condition(request.head.headers)
    write = Write(services, parameters, IN_PLACE, condition)
    if len(keys) != 1:
        raise HttpError(422, "name one key to renew: POST /renew?k=<key>&ttl=30")
    expiry = expiry_after(services.store, TTL.read(parameters))
    return write.run(
        lambda keyspace: _renew(keyspace, keys[0], expiry, condition),
        keys,
        lambda entry: Response(204, headers=(("ETag", etag(entry)),)) if entry else ABSENT,
        SHOWS_VERSION,
    )


def _renew(keyspace: Keyspace, key: bytes, expiry: UnixMicros, condition: Condition | None) -> Entry | None:
    entry = keyspace.set_expiry(key, expiry, condition)
    keyspace.apply_policy(key)
    return entry


def _response_bytes(entry: Entry | None) -> int:
    """Returns an upper bound in bytes for the body of the response that has an entry's value."""
    if entry is None:
        return 0
    return max_collection_bytes((entry,)) or len(entry.value or b"")


def take_value(services: ApiServices, request: Request) -> Response:
    """Deletes one key and returns its value, or 404 if it has none.

    Of concurrent requests at this node, one gets the value; with `wait=all` or `wait=majority`, one among all nodes.
    """
    _refuse_body(request)
    keys, parameters = parse_query(request.head.query)
    condition = write_condition(request.head.headers)
    write = Write(services, parameters, CONDITIONAL, condition)
    if len(keys) != 1:
        raise HttpError(422, "name one key to take: POST /take?k=<key>")
    # The deleted value leaves the store, so a large one must first get its share of the memory budget.
    request.read_within_budget(partial(write.replica.peek, keys[0]), _response_bytes)
    return write.run(
        lambda keyspace: _take(keyspace, keys[0], condition),
        keys,
        lambda entry: value_response(entry) if entry else ABSENT,
        SHOWS_VERSION,
    )


def _take(keyspace: Keyspace, key: bytes, condition: Condition | None) -> Entry | None:
    """Deletes a key if `condition` holds, and returns the deleted entry; None if the key had no value."""
    seen: list[Entry | None] = []

    def note_and_check(entry: Entry | None) -> bool:
        # The store checks the condition and deletes the key under one lock, so no other client gets this entry.
        seen.append(entry)
        return condition is None or condition(entry)

    keyspace.delete((key,), note_and_check)
    return seen[-1]


def _refuse_body(request: Request) -> None:
    """Raises HttpError 422 if the request has a body, which probably holds parameters that `curl -d` put there."""
    if request.has_body:
        path = request.head.path.decode("latin-1")
        raise HttpError(422, f"leave the body empty, and put all parameters into the URL: POST {path}?k=<key>")
