"""The `/keys` endpoints, which list or delete the keys with a prefix, in sorted order and page by page."""

import io
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from gossip.frontends.http.formats.encoding import PREVIEW_BYTES, json_response, max_json_bytes, write_entries
from gossip.frontends.http.formats.url import all_values, parse_query
from gossip.frontends.http.parameters import (
    AFTER,
    DEFAULT_LIMIT,
    DELETE_LIMIT,
    LIMIT,
    ONE_PREFIX,
    PREFIX,
    PREVIEW,
    VALUES,
)
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.writes import Write
from gossip.keyspace.effect import READ, READ_WRITE
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.replica_keyspace import ReplicaKeyspace
from gossip.net.blocking import about_to_block
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, Response, with_warnings
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.table import LOCK_BATCH_SIZE

PAGE_BYTES = 4 * 2**20
"""A page of a key listing ends early when its keys, and its values if requested, reach this many bytes."""

_build_lock = threading.Lock()
"""Lets one thread at a time build a page of a key listing.

Building a page takes several times its size in memory, and because of the GIL two threads would not be faster than one.
"""


class _Page(NamedTuple):
    """One page of a key listing: the entries by key, and whether more keys follow the page."""

    entries: dict[bytes, Entry]
    has_more: bool


def list_keys(services: ApiServices, request: Request) -> Response:
    """Returns a page of keys, with their entries if requested, and the key after which the next page starts."""
    about_to_block()
    parameters = parse_query(request.head.query).parameters
    limit, with_values, is_preview = LIMIT.read(parameters), VALUES.read(parameters), PREVIEW.read(parameters)
    prefix, after = PREFIX.text(parameters).encode(), AFTER.text(parameters).encode()
    keyspace = services.executor.replica_for(READ)

    def sent_part(entry: Entry) -> Entry:
        return entry._replace(value=(entry.value or b"")[:PREVIEW_BYTES]) if is_preview else entry

    def listed_bytes(key: bytes, entry: Entry) -> int:
        return entry_size(key, sent_part(entry)) if with_values else len(key)

    def read() -> _Page:
        with _build_lock:
            return _read_page(entries_with_prefix(keyspace, prefix, after), limit, listed_bytes)

    def size(page: _Page) -> int:
        entries = ((key, sent_part(entry)) for key, entry in page.entries.items())
        return max_json_bytes(keys=page.entries, entries=entries if with_values else ())

    page = request.read_within_budget(read, size)
    with _build_lock:
        keys = [key.decode() for key in page.entries]
        response = json_response({"keys": keys, "next": keys[-1] if page.has_more else None})
        if with_values:
            response = _with_entries(response, page, keyspace, is_preview)
    return response if page.entries else explain_no_match(prefix, response)


def explain_no_match(prefix: bytes, response: Response) -> Response:
    """Adds a warning to the response for a prefix that no key has, if the prefix looks like a pattern."""
    return with_warnings(["a prefix is no pattern; leave the * out"], response) if prefix.endswith(b"*") else response


def entries_with_prefix(keyspace: ReplicaKeyspace, prefix: bytes, after: bytes = b"") -> Iterator[tuple[bytes, Entry]]:
    """Yields (key, entry) in key order for each key that has a value, starts with `prefix` and sorts after `after`."""
    for key in keyspace.sorted_keys(prefix, after, DEFAULT_LIMIT):
        entry = keyspace.peek(key)
        if entry:
            yield key, entry


def _read_page(
    entries: Iterator[tuple[bytes, Entry]], limit: int, listed_bytes: Callable[[bytes, Entry], int]
) -> _Page:
    page: dict[bytes, Entry] = {}
    size = 0
    for key, entry in entries:
        size += listed_bytes(key, entry)
        if page and (len(page) == limit or size > PAGE_BYTES):
            return _Page(page, has_more=True)
        page[key] = entry
    return _Page(page, has_more=False)


def _with_entries(response: Response, page: _Page, keyspace: Keyspace, is_preview: bool) -> Response:
    """Adds the field `entries` to the JSON response for one page of a key listing."""
    body = io.BytesIO()
    body.write(response.body[0].removesuffix(b"}\n") + b', "entries": ')
    write_entries(body, page.entries, keyspace.is_counter, is_preview)
    body.write(b"}\n")
    return response._replace(body=(body.getvalue(),))


def delete_prefix(services: ApiServices, request: Request) -> Response:
    """Deletes the keys that start with a prefix, and returns the number of deleted keys as JSON.

    With `limit`, the request examines at most that many keys, and returns the cursor `next` for the following request.
    """
    parameters = parse_query(request.head.query).parameters
    prefix, after = ONE_PREFIX.text(parameters).encode(), AFTER.text(parameters)
    limit = DELETE_LIMIT.read(parameters) if DELETE_LIMIT.name in parameters else None
    if not prefix:
        raise HttpError(422, "say how the keys to delete begin: DELETE /keys?prefix=<text>")
    if len(all_values(request.head.query, ONE_PREFIX.name)) > 1:
        raise HttpError(422, "give one prefix; send a request for each")

    write = Write(services, parameters, READ_WRITE)

    def delete(keyspace: Keyspace) -> dict[str, object]:
        keys = itertools.islice(write.replica.sorted_keys(prefix, after.encode(), LOCK_BATCH_SIZE), limit)
        deleted = seen = 0
        last = b""
        for batch in itertools.batched(keys, LOCK_BATCH_SIZE):
            deleted += keyspace.delete(batch)
            seen += len(batch)
            last = batch[-1]
            # Yield the GIL between batches, so that other requests are served during a long delete.
            time.sleep(0)
        return {"deleted": deleted, "next": last.decode() if seen == limit else None}

    def respond(result: dict[str, object]) -> Response:
        return json_response(result) if result["deleted"] else explain_no_match(prefix, json_response(result))

    return write.run(delete, (), respond)
