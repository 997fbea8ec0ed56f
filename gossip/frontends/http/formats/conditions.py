"""Conditional requests (RFC 9110, section 13): If-Match, If-None-Match, If-Modified-Since and If-Unmodified-Since.

- ETags win: an ETag identifies a value exactly, while a date has only whole seconds. A date header therefore counts
  only if the request lacks the corresponding ETag header.
"""

import re
import time
from collections.abc import Mapping

from gossip.clock import MICROS
from gossip.frontends.http.formats.encoding import etag
from gossip.keyspace.keyspace import is_absent
from gossip.net.http.response import HttpError, Response, text_response
from gossip.store.entries.entry import Condition, Entry

_DATE_FORMATS = ("%a, %d %b %Y %H:%M:%S GMT", "%A, %d-%b-%y %H:%M:%S GMT", "%a %b %d %H:%M:%S %Y")
"""The standard HTTP date format, and two obsolete formats that servers must accept (RFC 9110, section 5.6.7)."""

_MARK_OF_PROXY = re.compile(rb"W/|-(gzip|deflate|br|zstd)\b")
"""Matches what a proxy adds to the ETag of a response that it compresses: nginx a prefix, Apache and Caddy a suffix."""
_CHANGED_BY_PROXY = (
    "If-Match has an ETag that a proxy has changed, which never matches; remove its W/ or its suffix such as -gzip, or "
    "turn off the proxy's compression"
)


def has_condition(headers: Mapping[bytes, bytes]) -> bool:
    """Returns whether the headers include If-Match, If-None-Match or If-Unmodified-Since, which make a write
    conditional.
    """
    return b"if-match" in headers or b"if-none-match" in headers or b"if-unmodified-since" in headers


def write_condition(headers: Mapping[bytes, bytes]) -> Condition | None:
    """Returns a predicate for the key's current entry from a write's `If-…` headers; None if the write is
    unconditional. For `If-None-Match: *`, the predicate is `is_absent`.
    """
    if not has_condition(headers):
        return None
    is_expected, none_match = _expectation(headers), headers.get(b"if-none-match", b"")
    if b"*" in _tags(none_match) and b"if-match" not in headers:  # If-Unmodified-Since holds for each absent key
        return is_absent
    return lambda entry: is_expected(entry) and not (entry and matches_etag(etag(entry), none_match))


def is_not_modified(headers: Mapping[bytes, bytes], entry: Entry, has_date: bool) -> bool:
    """Returns whether a read should be answered with 304, because the client already has the entry's value.

    `has_date` says whether Last-Modified changes with every change of the value; if not, If-Modified-Since is ignored.
    Raises HttpError 412 if If-Match or If-Unmodified-Since does not hold.
    """
    if has_condition(headers) and not _expectation(headers)(entry):
        raise condition_failed()
    none_match = headers.get(b"if-none-match")
    if none_match is not None:
        return matches_etag(etag(entry), none_match)
    date = _parse_date(headers[b"if-modified-since"]) if has_date and b"if-modified-since" in headers else None
    return date is not None and entry.stamp // MICROS <= date


def condition_failed() -> HttpError:
    """Returns the 412 error for a request whose condition does not hold for the current value."""
    return HttpError(412, "the value on this node doesn't match the condition; read it again")


def is_changed_by_proxy(if_match: bytes) -> bool:
    """Returns whether the value of If-Match has a weak ETag, or one with the suffix of a compression."""
    return bool(_MARK_OF_PROXY.search(if_match))


def blame_proxy(response: Response) -> Response:
    """Replaces the message of a 412, whose usual advice to read the value again would repeat for ever."""
    return text_response(412, _CHANGED_BY_PROXY, response.headers) if response.status == 412 else response


def _expectation(headers: Mapping[bytes, bytes]) -> Condition:
    """Returns a predicate that checks an entry against If-Match, or without that header against If-Unmodified-Since."""
    match = headers.get(b"if-match")
    if match is not None:
        return lambda entry: entry is not None and _includes(match, etag(entry))
    date = _parse_date(headers.get(b"if-unmodified-since", b""))
    return lambda entry: date is None or entry is None or entry.stamp // MICROS <= date


def matches_etag(etag: str, none_match: bytes) -> bool:
    """Returns whether the If-None-Match value `none_match` lists `etag` or is `*`. Weak ETags match as well."""
    return _includes(none_match.replace(b"W/", b""), etag)


def _includes(header: bytes, etag: str) -> bool:
    tags = _tags(header)
    return b"*" in tags or etag.strip('"').encode() in tags


def _tags(header: bytes) -> list[bytes]:
    # Quotes don't count: shells remove those of an ETag, and people put some around `*`.
    return [tag.strip().strip(b"\"'") for tag in header.split(b",")]


def _parse_date(text: bytes) -> int | None:
    """Returns an HTTP date as seconds since the Unix epoch; None for an invalid date, which servers must ignore."""
    if not text:
        return None
    # `calendar` is imported on first use, because the module takes memory and few clients send dates.
    from calendar import timegm

    for date_format in _DATE_FORMATS:
        try:
            return timegm(time.strptime(text.decode("latin-1"), date_format))
        except ValueError:
            pass
    return None
