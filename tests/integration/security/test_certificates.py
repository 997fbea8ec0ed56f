"""Mutual TLS: which nodes accept each other, and which files a node refuses."""

import os
import socket
import ssl
import threading
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from gossip.net.http.connection import ServerTls
from gossip.net.limits import Limits
from gossip.security.credentials import Certificates, UnusableFile
from tests.support.authority import Authority
from tests.support.fakes import FakeMonotonicClock, receive_all
from tests.support.mentions import Mentions
from tests.unit.net.http.serving import PUT, connect, serving, statuses


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "ours")


@pytest.fixture
def foreign(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "theirs")


def issue(authority: Authority, trusted: str = "", days: float = 1) -> Certificates:
    """Issues a certificate for a node that trusts its own authority, or the one at the path `trusted`."""
    return Certificates(*authority.issue(days=days), trusted or authority.path("ca.crt"))


def can_connect(server: ssl.SSLContext, client: ssl.SSLContext) -> bool:
    """Returns whether both sides accept each other, and a byte gets through."""
    here, there = socket.socketpair()

    def serve() -> None:
        try:
            with server.wrap_socket(here, server_side=True) as connection:
                connection.sendall(b"x")
        except OSError:
            pass

    thread = threading.Thread(target=serve, daemon=True)
    for end in (here, there):
        end.settimeout(5)
    thread.start()
    try:
        with client.wrap_socket(there) as connection:
            return connection.recv(1) == b"x"
    except OSError:
        return False
    finally:
        thread.join(5)


def error_of(cert: str, key: str, authority: str) -> str:
    with pytest.raises(UnusableFile) as caught:
        Certificates(cert, key, authority)
    return str(caught.value)


def test_nodes_of_one_authority_accept_each_other(authority: Authority) -> None:
    assert can_connect(issue(authority).server(), issue(authority).client())


def test_neither_side_accepts_another_authority(authority: Authority, foreign: Authority, tmp_path: Path) -> None:
    both = tmp_path / "both.crt"
    both.write_text(Path(authority.path("ca.crt")).read_text() + Path(foreign.path("ca.crt")).read_text())
    ours, theirs, lenient = issue(authority), issue(foreign), issue(foreign, str(both))
    assert not can_connect(ours.server(), theirs.client())
    assert not can_connect(ours.server(), lenient.client()), "the server must refuse"
    assert not can_connect(lenient.server(), ours.client()), "the client must refuse"
    assert can_connect(issue(authority, str(both)).server(), lenient.client()), "both trust both authorities"


def test_server_refuses_client_without_certificate(authority: Authority) -> None:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    assert not can_connect(issue(authority).server(), client)


def test_neither_side_accepts_an_expired_certificate(authority: Authority, caplog: pytest.LogCaptureFixture) -> None:
    valid = issue(authority)
    assert caplog.records == []
    expired = issue(authority, days=-1)
    assert [(record.getMessage(), vars(record)["error"]) for record in caplog.records] == [
        ("peers refuse this node's certificate now", "certificate has expired")
    ]
    assert not can_connect(expired.server(), valid.client())
    assert not can_connect(valid.server(), expired.client())


@pytest.mark.parametrize(
    ("version", "accepted"),
    [(ssl.TLSVersion.TLSv1_1, False), (ssl.TLSVersion.TLSv1_2, True), (ssl.TLSVersion.TLSv1_3, True)],
)
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion")
def test_tls_is_1_2_or_newer(authority: Authority, version: ssl.TLSVersion, accepted: bool) -> None:
    certificates = issue(authority)
    server, client = certificates.server(), certificates.client()
    for context in (server, client):
        assert context.minimum_version == ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ALL:@SECLEVEL=0")  # so that OpenSSL's own settings forbid nothing
    client.minimum_version = client.maximum_version = version
    assert can_connect(server, client) == accepted


def test_key_must_be_of_the_certificate(authority: Authority, foreign: Authority) -> None:
    (cert, _), (_, key) = authority.issue(), foreign.issue()
    reason = Mentions(f"{key} is not the key", cert)
    assert error_of(cert, key, authority.path("ca.crt")) == reason


def test_own_certificate_must_come_first(authority: Authority, tmp_path: Path) -> None:
    (cert, key), chain = authority.issue(), tmp_path / "chain.crt"
    chain.write_text(Path(authority.path("ca.crt")).read_text() + Path(cert).read_text())
    reason = Mentions(f"{key} is not the key", f"first certificate in {chain}")
    assert error_of(str(chain), key, authority.path("ca.crt")) == reason


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_that_is_not_pem_is_named(encoding: str, authority: Authority) -> None:
    paths = [*authority.issue(), authority.path("ca.crt")]
    for number, label in enumerate(["CERTIFICATE", "PRIVATE KEY", "CERTIFICATE"]):
        saved = Path(paths[number] + encoding)
        saved.write_text(Path(paths[number]).read_text(), encoding)
        changed = [*paths[:number], str(saved), *paths[number + 1 :]]
        if encoding == "utf-8-sig":
            Certificates(*changed)  # OpenSSL skips the byte order mark
        else:
            assert error_of(*changed) == Mentions(f"{saved}: ", f"-----BEGIN {label}-----", "UTF-8")


def test_swapped_files_are_named(authority: Authority) -> None:
    cert, key = authority.issue()
    reason = f"{key}: it has no line -----BEGIN CERTIFICATE-----; save it in PEM, as UTF-8"
    assert error_of(key, cert, authority.path("ca.crt")) == reason


def test_damaged_certificate_is_an_error(authority: Authority) -> None:
    cert, key = authority.issue()
    Path(cert).write_text(Path(cert).read_text().replace("MI", "!!", 1))
    reason = f"{cert} and {key} are not a certificate"
    assert error_of(cert, key, authority.path("ca.crt")).startswith(reason)


def test_missing_file_is_an_error(authority: Authority) -> None:
    with pytest.raises(FileNotFoundError):
        Certificates(*authority.issue(), authority.path("no such file"))


def test_authority_file_must_have_an_authority(authority: Authority, tmp_path: Path) -> None:
    cert, key = authority.issue()
    (tmp_path / "empty").touch()
    assert error_of(cert, key, cert) == f"{cert}: it has no certificate of an authority"
    for path in (key, str(tmp_path / "empty")):
        reason = f"{path}: it has no line -----BEGIN CERTIFICATE-----; save it in PEM, as UTF-8"
        assert error_of(cert, key, path) == reason


def test_pipe_or_folder_is_refused_without_reading_it(authority: Authority, tmp_path: Path) -> None:
    cert, key = authority.issue()
    os.mkfifo(pipe := str(tmp_path / "pipe"))
    for path in (pipe, str(tmp_path)):
        assert error_of(cert, key, path) == f"{path}: it is not a regular file"


def test_certificate_must_be_signed_by_the_authority(authority: Authority, foreign: Authority) -> None:
    error = Mentions("not signed", "PEER_TLS_CA")
    assert error_of(*foreign.issue(), authority.path("ca.crt")) == error


def test_encrypted_key_is_refused(authority: Authority) -> None:
    cert, key = authority.issue()
    plain = serialization.load_pem_private_key(Path(key).read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"password")
    pem = plain.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    Path(key).write_bytes(pem)
    assert error_of(cert, key, authority.path("ca.crt")) == Mentions("key is encrypted")


def test_renewed_files_are_used_once_they_fit_together(authority: Authority, foreign: Authority) -> None:
    now = FakeMonotonicClock()
    certificates = Certificates(*authority.issue(), authority.path("ca.crt"), now)
    server, client = certificates.server(), certificates.client()
    new_cert, new_key = foreign.issue()
    for new, old in ((foreign.path("ca.crt"), "ca.crt"), (new_cert, "tls.crt")):
        Path(new).replace(authority.path(old))
        now.now += 2
        assert (certificates.server(), certificates.client()) == (server, client), "the key is still missing"
    Path(new_key).replace(authority.path("tls.key"))
    assert certificates.server() is server, "checked once a second"
    now.now += 2
    assert certificates.server() is not server
    assert certificates.client() is not client
    assert can_connect(certificates.server(), certificates.client())


@pytest.mark.parametrize("unfinished", [b"", PUT[:10], PUT[:-1]])
def test_tls_connection_ends_after_its_time_even_within_a_request(authority: Authority, unfinished: bytes) -> None:
    certificates = issue(authority)
    limits, tls = Limits(tls_seconds=3), ServerTls(certificates.server, lambda host, error: None)
    with serving(limits=limits, tls=tls) as server, certificates.client().wrap_socket(connect(server)) as client:
        client.sendall(PUT + unfinished)
        assert statuses(receive_all(client)) == [200], "otherwise, idle connections and requests have 10 s and more"
