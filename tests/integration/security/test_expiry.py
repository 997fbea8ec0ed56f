"""A certificate and its CAs warn from 80 % of their lifetimes, until they are renewed."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from gossip.clock import MICROS
from gossip.observability import near_limit
from gossip.security.expiry import find_expiries, note_expiries
from gossip.security.x509 import find_chain, read_certificates
from tests.support.authority import Authority
from tests.support.commands import doctor
from tests.support.nodes import wait_until
from tests.unit.logged import logged
from tests.unit.whole_node import running

DAY_0 = datetime(2049, 12, 1, tzinfo=UTC)
"""From 2050 on, certificates encode their times in another way."""


class Issued(NamedTuple):
    name: x509.Name
    key: ec.EllipticCurvePrivateKey
    pem: bytes


def issue(name: str, start: float, end: float, issuer: Issued | None = None, key=None, has_ids: bool = True) -> Issued:
    """Returns a certificate that is valid from the day `start` to the day `end`; self-signed without `issuer`."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer = issuer or Issued(subject, key, b"")
    builder = x509.CertificateBuilder(
        issuer.name, subject, key.public_key(), 1, DAY_0 + timedelta(start), DAY_0 + timedelta(end)
    )
    if has_ids:
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
        builder = builder.add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key()), False
        )
    return Issued(subject, key, builder.sign(issuer.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


@pytest.fixture
def expiries(tmp_path: Path):
    def find(day: float, presented: list[Issued], trusted: list[Issued]):
        for name, content in ("tls.crt", presented), ("ca.crt", trusted):
            (tmp_path / name).write_bytes(b"".join(each.pem for each in content))
        chain = find_chain(read_certificates(str(tmp_path / "tls.crt")), read_certificates(str(tmp_path / "ca.crt")))
        return find_expiries(chain, round((DAY_0 + timedelta(day)).timestamp()) * MICROS)

    return find


@pytest.fixture
def near(expiries):
    def ratios(day: float, presented: list[Issued], trusted: list[Issued]) -> dict[str, float]:
        note_expiries(expiries(day, presented, trusted))
        return {label: ratio for label, ratio in near_limit.ratios().items() if ratio}

    return ratios


@pytest.mark.parametrize("has_ids", [True, False])
def test_certificate_and_ca_warn_from_80_percent_until_they_are_renewed(near, has_ids: bool) -> None:
    ca = issue("ca", 0, 400, has_ids=has_ids)
    first, late = issue("node", 0, 30, ca, has_ids=has_ids), issue("node", 310, 340, ca, has_ids=has_ids)
    assert near(23.9, [first], [ca]) == {}
    assert near(24, [first], [ca]) == {"certificate": 0.8}
    assert near(33, [first], [ca]) == {"certificate": 1.1}
    assert near(319, [late], [ca]) == {}
    assert near(320, [late], [ca]) == {"certificate_authority": 0.8}
    assert near(320, [late], [issue("ca", 319, 700, key=ca.key, has_ids=has_ids)]) == {}


def test_warnings_name_the_date(expiries, caplog) -> None:
    ca = issue("ca", 0, 40)
    found = expiries(36, [issue("node", 0, 30, ca)], [ca])
    assert [expiry.warning for expiry in found] == [
        "this node's certificate expired at 2049-12-31 00:00:00 UTC, so peers refuse this node: renew PEER_TLS_CERT",
        "a CA of this node's certificate expires at 2050-01-10 00:00:00 UTC, and peers will then refuse this node: "
        "renew the CA in PEER_TLS_CA, then PEER_TLS_CERT",
    ]
    note_expiries(found[:1])
    near_limit.log_new_uses()
    assert logged(caplog) == [
        'level=warning logger=limits msg="near a limit" limit=certificate used=36.0 maximum=30.0 '
        'remedy="renew PEER_TLS_CERT"'
    ]


def test_chain_reaches_through_intermediates_to_the_first_trusted_ca(near) -> None:
    root = issue("root", -900, 100)
    lasting, ending = issue("lasting", 0, 90, root), issue("ending", -85, 15, root)
    assert near(0, [issue("node", 0, 30, lasting), lasting], [root]) == {"certificate_authority": 0.9}
    assert near(0, [issue("node", 0, 30, lasting), lasting, root], [lasting, root]) == {}
    assert near(0, [issue("node", 0, 30, ending), ending], [root]) == {"certificate_authority": 0.85}


def test_only_the_issuer_counts_among_the_trusted_cas(near) -> None:
    old, new, expired = issue("ca", -90, 10), issue("ca", 0, 100), issue("another", -90, -1)
    garbage = old._replace(pem=b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n")
    bundle = [expired, garbage, old, new]
    assert near(0, [issue("node", 0, 30, old)], bundle) == {"certificate_authority": 0.9}
    assert near(0, [issue("node", 0, 30, new)], bundle) == {}
    assert near(0, [issue("node", 0, 30, old)], [*bundle, issue("ca", 0, 100, key=old.key)]) == {}


def test_certificate_that_is_its_own_ca_warns_once(near) -> None:
    own = issue("node", 0, 10)
    assert near(9, [own], [own]) == {"certificate": 0.9}


def test_old_copy_of_a_renewed_ca_warns_only_if_the_next_renewal_is_too_late(near) -> None:
    """cert-manager renews the CA on day 240, but `ca.crt` changes only with the certificate, on day 300."""
    ca = issue("ca", 0, 360)
    own = issue("node", 240, 330, ca)
    assert near(301, [own], [ca]) == {}
    assert near(306, [own], [ca]) == {"certificate_authority": 0.85}
    assert near(288, [issue("node", 240, 420, ca)], [ca]) == {"certificate_authority": 0.8}


def test_running_node_warns_until_its_files_are_renewed(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.issue(days=3)
    (line,) = doctor("--client-port=0", "--peer-port=0", "--health-port=0", *authority.flags()).about("certificate")
    assert line.startswith("warning certificate: this node's certificate expires at ")
    with running(PEER_TLS_CERT=cert, PEER_TLS_KEY=key, PEER_TLS_CA=authority.path("ca.crt"), HEALTH_PORT="0") as node:
        wait_until(lambda: 0.9 <= near_limit.ratios()["certificate"] < 0.91, what="the warning")
        report = doctor(f"--client-port={node.ports.servers['clients'][0].port}")
        assert (report.about("certificate"), report.about("limits")) == ([line], [])
        authority.issue()
        wait_until(lambda: not near_limit.ratios()["certificate"], what="the end of the warning")
