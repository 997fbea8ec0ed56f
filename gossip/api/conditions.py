"""Conditional requests (RFC 9110, section 13): the headers with which clients say which value they know.

ETags identify a value exactly. Dates have whole seconds, and count only if there is no ETag to compare.
"""

import time
from collections.abc import Mapping

from gossip.api.serialization import etag
from gossip.clock import MICROS
from gossip.http.response import HttpError
from gossip.store.entry import Entry
from gossip.store.store import Condition

_DATE_FORMATS = ("%a, %d %b %Y %H:%M:%S GMT", "%A, %d-%b-%y %H:%M:%S GMT", "%a %b %d %H:%M:%S %Y")
"""The format that everybody sends, and two obsolete ones that servers must still accept (section 5.6.7)."""


def has_condition(headers: Mapping[bytes, bytes]) -> bool:
    """Returns whether a write with these headers depends on the current value."""
    return b"if-match" in headers or b"if-none-match" in headers or b"if-unmodified-since" in headers


def write_condition(headers: Mapping[bytes, bytes]) -> Condition | None:
    """Returns the condition that the headers of a write set for the current value; None if there is none."""
    if not has_condition(headers):
        return None
    is_expected, none_match = _expectation(headers), headers.get(b"if-none-match", b"")
    return lambda entry: is_expected(entry) and not (entry and is_listed(etag(entry), none_match))


def is_known(headers: Mapping[bytes, bytes], entry: Entry, has_date: bool) -> bool:
    """Returns whether the client that reads this value has it already.

    `has_date` says whether a change of the value always changes its date. Raises HttpError 412 if the client expects
    another value.
    """
    if has_condition(headers) and not _expectation(headers)(entry):
        raise condition_failed()
    none_match = headers.get(b"if-none-match")
    if none_match is not None:
        return is_listed(etag(entry), none_match)
    date = _parse_date(headers[b"if-modified-since"]) if has_date and b"if-modified-since" in headers else None
    return date is not None and entry.stamp // MICROS <= date


def condition_failed() -> HttpError:
    return HttpError(412, "the value on this node doesn't match the condition; read it again")


def _expectation(headers: Mapping[bytes, bytes]) -> Condition:
    """Returns whether a value is the one that If-Match names, or else If-Unmodified-Since."""
    match = headers.get(b"if-match")
    if match is not None:
        return lambda entry: entry is not None and _includes(match, etag(entry))
    date = _parse_date(headers.get(b"if-unmodified-since", b""))
    return lambda entry: date is None or entry is None or entry.stamp // MICROS <= date


def is_listed(etag: str, none_match: bytes) -> bool:
    """Returns whether If-None-Match includes an ETag, or is `*`. Weak ETags count as well."""
    return _includes(none_match.replace(b"W/", b""), etag)


def _includes(header: bytes, etag: str) -> bool:
    tags = [tag.strip() for tag in header.split(b",")]
    return b"*" in tags or etag.encode() in tags


def _parse_date(text: bytes) -> int | None:
    """Returns the seconds since the Unix epoch. None for anything that is no date, which servers must ignore."""
    if not text:
        return None
    from calendar import timegm  # only here, because few clients send dates, and it takes memory

    for date_format in _DATE_FORMATS:
        try:
            return timegm(time.strptime(text.decode("latin-1"), date_format))
        except ValueError:
            pass
    return None
