"""Reads the lifetimes of X.509 certificates (RFC 5280), and finds the CAs that a certificate depends on.

The module `ssl` shows neither a node's own certificate nor key identifiers. Nothing here decides whom a node trusts:
OpenSSL verifies the certificates, and these results only feed warnings.
"""

import binascii
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple

from gossip.clock import MICROS, UnixMicros

_PEM = re.compile(rb"-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]*)-----END")

_UTC_TIME, _KEY_IDENTIFIER, _VERSION, _EXTENSIONS = 0x17, 0x80, 0xA0, 0xA3
"""DER tags."""
_SUBJECT_KEY_ID, _AUTHORITY_KEY_ID = b"\x55\x1d\x0e", b"\x55\x1d\x23"
"""The object identifiers of two extensions: 2.5.29.14 and 2.5.29.35."""


class Certificate(NamedTuple):
    """The fields of a certificate that say when it is valid, and who issued it. An absent key ID is empty."""

    not_before: UnixMicros
    not_after: UnixMicros
    subject: bytes
    issuer: bytes
    key_id: bytes
    issuer_key_id: bytes

    def time_at(self, fraction: float) -> UnixMicros:
        """Returns the time at which this fraction of the certificate's lifetime has passed."""
        return self.not_before + round(fraction * (self.not_after - self.not_before))

    def is_issued_by(self, authority: Certificate) -> bool:
        """Returns whether the certificate names `authority` as its issuer. It doesn't check the signature."""
        if self.issuer_key_id and authority.key_id:  # an old and a new CA often have the same name
            return self.issuer_key_id == authority.key_id
        return self.issuer == authority.subject


def read_certificates(path: str) -> list[Certificate]:
    """Returns the certificates in a PEM file, in their order, except those that can't be parsed. Raises OSError."""
    with open(path, "rb") as file:
        blocks = _PEM.findall(file.read())
    certificates = []
    for block in blocks:
        with suppress(ValueError, IndexError):
            certificates.append(_parse(binascii.a2b_base64(block)))
    return certificates


def find_chain(presented: Sequence[Certificate], trusted: Sequence[Certificate]) -> list[Certificate]:
    """Returns the first of the `presented` certificates, followed by the CAs whose expiry would make it invalid.

    As in a node's handshakes, the chain ends with the first `trusted` CA. If a CA was renewed with the same key, and
    both certificates are there, the one that lasts longer counts.
    """
    chain = list(presented[:1])
    while chain and chain[-1] not in trusted:
        issuers = [*filter(chain[-1].is_issued_by, trusted)]
        issuers = issuers or [each for each in presented if chain[-1].is_issued_by(each) and each not in chain]
        if not issuers:
            break
        chain.append(max(issuers, key=lambda issuer: issuer.not_after))
    return chain


def _parse(der: bytes) -> Certificate:
    fields = [*_elements(_first(_first(der)))]
    _serial, _algorithm, issuer, validity, subject, *_ = (content for tag, content in fields if tag != _VERSION)
    not_before, not_after = (_parse_time(tag, content) for tag, content in _elements(validity))
    extensions = {}
    for _, extension in _elements(_first(dict(fields).get(_EXTENSIONS, b""))):
        (_, name), *_, (_, value) = _elements(extension)
        extensions[name] = value
    key_id = _first(extensions.get(_SUBJECT_KEY_ID, b""))
    issuer_key_id = dict(_elements(_first(extensions.get(_AUTHORITY_KEY_ID, b"")))).get(_KEY_IDENTIFIER, b"")
    return Certificate(not_before, not_after, subject, issuer, key_id, issuer_key_id)


def _parse_time(tag: int, text: bytes) -> UnixMicros:
    if tag == _UTC_TIME:  # its years have two digits, and reach from 1950 to 2049
        text = (b"19" if text >= b"50" else b"20") + text
    month, day, hour, minute, second = (int(text[start : start + 2]) for start in range(4, 14, 2))
    return int(datetime(int(text[:4]), month, day, hour, minute, second, tzinfo=UTC).timestamp()) * MICROS


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the tag and the content of each of the DER elements that follow one another in `der`."""
    position = 0
    while position < len(der):
        tag, length, start = der[position], der[position + 1], position + 2
        if length & 0x80:  # the other bits count the bytes of the length
            start += length & 0x7F
            length = int.from_bytes(der[position + 2 : start], "big")
        position = start + length
        yield tag, der[start:position]


def _first(der: bytes) -> bytes:
    """Returns the content of the first DER element in `der`; empty if there is none."""
    return next((content for _, content in _elements(der)), b"")
