"""Warns before the node's certificate, or a CA that it depends on, expires. From then on, peers refuse the node.

A lifetime is a limit like the others of `near_limit`, except that its warning ends as soon as the files are renewed.
"""

import time
from collections.abc import Sequence
from typing import NamedTuple

from gossip.clock import MICROS, UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import WARN_FROM, Limit
from gossip.security.x509 import Certificate

_RENEWED_BY = 0.7
"""Fraction of a lifetime by which cert-manager has renewed a certificate: two thirds, and time to reach the pods."""

_DAY_MICROS = 86_400 * MICROS


class Expiry(NamedTuple):
    """A certificate that is near its end, or past it, at the time `now`."""

    limit: Limit
    certificate: Certificate
    now: UnixMicros

    @property
    def warning(self) -> str:
        """A sentence that says which certificate expires when, and what to do."""
        name = "this node's certificate" if self.limit is Limit.CERTIFICATE else "a CA of this node's certificate"
        end = self.certificate.not_after
        date = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(end // MICROS))
        if self.now > end:
            return f"{name} expired at {date}, so peers refuse this node: {self.limit.remedy}"
        return f"{name} expires at {date}, and peers will then refuse this node: {self.limit.remedy}"


def find_expiries(chain: Sequence[Certificate], now: UnixMicros) -> list[Expiry]:
    """Returns the warnings that are due for a chain, which begins with the node's own certificate: one for that
    certificate, and one for the CA that expires first among those near their end."""
    near = [each for each in chain if now >= each.time_at(WARN_FROM)]
    expiries = [Expiry(Limit.CERTIFICATE, own, now) for own in chain[:1] if own in near]
    if authorities := [each for each in chain[1:] if each in near and not _awaits_renewal(each, chain[0], now)]:
        expiries.append(Expiry(Limit.CERTIFICATE_AUTHORITY, min(authorities, key=lambda each: each.not_after), now))
    return expiries


def note_expiries(expiries: Sequence[Expiry]) -> None:
    """Reports these expiries as near limits, in days, and ends the reports of certificates that have been renewed."""
    for limit, certificate, now in expiries:
        start, end = certificate.not_before, certificate.not_after
        near_limit.note(limit, (now - start) / _DAY_MICROS, (end - start) / _DAY_MICROS)
    for limit in {Limit.CERTIFICATE, Limit.CERTIFICATE_AUTHORITY} - {expiry.limit for expiry in expiries}:
        near_limit.clear(limit)


def _awaits_renewal(authority: Certificate, own: Certificate, now: UnixMicros) -> bool:
    """Returns whether `authority` may be an outdated copy, which the next renewal of `own` replaces in time.

    cert-manager copies the CAs into a Secret when it issues the certificate, and not when it renews a CA.
    """
    was_copied_before_its_renewal = own.not_before < authority.time_at(_RENEWED_BY)
    lasts_long_enough = authority.not_after > own.time_at(WARN_FROM)
    return was_copied_before_its_renewal and lasts_long_enough and now < own.time_at(_RENEWED_BY)
