"""Loads a node's credentials from files: shared secrets and TLS certificates for peers, access tokens for clients.

Without credentials, a node trusts every peer and client that reaches its ports. Invariants:
- Hot reload: a file is loaded again when it changes, as a mounted Kubernetes Secret does. If the new content is
  unusable, the node logs a warning and keeps the previous value.
- The CA defines the cluster: with mutual TLS, any node with a certificate from the cluster's own certificate authority
  is a member. Host names are not verified, because peers connect to each other by IP address.
"""

import logging
import os
import re
import ssl
import stat
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, NoReturn

from gossip.clock import wall_micros
from gossip.config.settings import SettingError, Settings
from gossip.security.expiry import Expiry, find_expiries
from gossip.security.secret_files import UnusableFile, check_exists, describe_error, read_secrets, read_tokens
from gossip.security.signing import Signer
from gossip.security.tls_context import new_context
from gossip.security.x509 import Certificate, find_chain, read_certificates

CHECK_SECONDS = 1.0
"""Minimum seconds between two checks of whether a credential file has changed."""

TLS_SETTINGS = "PEER_TLS_CERT, PEER_TLS_KEY, PEER_TLS_CA"

_NOT_YET_VALID, _HAS_EXPIRED, _NO_ISSUER, _INVALID_PURPOSE = 9, 10, 20, 26
"""OpenSSL's certificate verification error codes (X509_V_ERR_*), as found in `SSLCertVerificationError.verify_code`."""

_REASONS = {
    _NO_ISSUER: "it is not signed by an authority in PEER_TLS_CA",
    _INVALID_PURPOSE: "its extended key usage must include server and client authentication",
}


files_log = logging.getLogger("gossipcar.files")
certificates_log = logging.getLogger("gossipcar.certificates")


class ReloadingValue[Value]:
    """A value that is loaded from files, and reloaded when the files change. Thread-safe.

    `get` checks the files at most once every CHECK_SECONDS.
    """

    def __init__(
        self,
        paths: Sequence[str],
        load: Callable[[], Value],
        name: str,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        """Loads the value by calling `load`, which may raise UnusableFile or OSError.

        `name` identifies the files in log events.
        """
        self._paths = paths
        self._load = load
        self._name = name
        self._now = now
        self._lock = threading.Lock()
        # Read the files' `stat` fields before loading, so that the next check detects a change made during the load.
        self._versions = self._read_versions()
        self._value = load()
        self._next_check = now() + CHECK_SECONDS

    def get(self) -> Value:
        """Returns what was loaded from the credential files. First reloads them if they have changed on disk, which is
        checked at most once in `CHECK_SECONDS`."""
        if self._now() >= self._next_check:
            with self._lock:
                if self._now() >= self._next_check:
                    self._next_check = self._now() + CHECK_SECONDS
                    self._reload_if_changed()
        return self._value

    def _reload_if_changed(self) -> None:
        try:
            versions = self._read_versions()
            if versions != self._versions:
                self._value = self._load()
                self._versions = versions
                files_log.info("changed files reloaded", extra={"of": self._name})
        except (UnusableFile, OSError) as error:
            reason = {"of": self._name, "error": describe_error(error)}
            files_log.warning("changed files cannot be used; the node keeps the old content", extra=reason)

    def _read_versions(self) -> list[tuple[int, ...]]:
        """Returns `stat` fields for each file that change when the file, or a symbolic link on its path, changes."""
        states = [os.stat(path) for path in self._paths]
        for path, state in zip(self._paths, states, strict=True):
            # Accept only regular files, because reading a pipe could block forever.
            if not stat.S_ISREG(state.st_mode):
                raise UnusableFile(f"{path}: it is not a regular file")
        return [(state.st_dev, state.st_ino, state.st_size, state.st_mtime_ns, state.st_ctime_ns) for state in states]


class _Tls(NamedTuple):
    server: ssl.SSLContext
    client: ssl.SSLContext
    chain: list[Certificate]


class Certificates(ReloadingValue[_Tls]):
    """The TLS contexts for mutual TLS between peers, reloaded when the files change."""

    def __init__(self, cert: str, key: str, authority: str, now: Callable[[], float] = time.monotonic) -> None:
        """Loads the PEM files at the paths of the node's certificate, its private key, and the certificate authority.

        The `cert` file may include intermediate certificates. Raises UnusableFile or OSError.
        """
        super().__init__((cert, key, authority), self._load_contexts, TLS_SETTINGS, now)

    def server(self) -> ssl.SSLContext:
        """Returns the current TLS context for accepting connections from peers."""
        return self.get().server

    def client(self) -> ssl.SSLContext:
        """Returns the current TLS context for connecting to peers."""
        return self.get().client

    def _load_contexts(self) -> _Tls:
        for path in self._paths:
            # Open each file first, because the errors of `open` name the path, and the errors of `ssl` do not.
            open(path, "rb").close()
        server, client = self._context(ssl.PROTOCOL_TLS_SERVER), self._context(ssl.PROTOCOL_TLS_CLIENT)
        # Disable session resumption, so that each connection must present a certificate that is valid now.
        server.num_tickets = 0
        server.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        _check_handshake(server, client)
        cert, _, authority = self._paths
        return _Tls(server, client, find_chain(read_certificates(cert), read_certificates(authority)))

    def _context(self, protocol: int) -> ssl.SSLContext:
        cert, key, authority = self._paths
        context = new_context(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        # Trust the configured certificate authority even if it is an intermediate CA, not a root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        _load_cert_and_key(context, cert, key)
        _load_authority(context, authority)
        return context


def _load_cert_and_key(context: ssl.SSLContext, cert: str, key: str) -> None:
    try:
        context.load_cert_chain(cert, key, _refuse_encrypted_key)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            own = f"the first certificate in {cert}, which must be the node's own"
            raise UnusableFile(f"{key} is not the key of {own}") from None
        _check_pem(cert, "CERTIFICATE")
        _check_pem(key, "PRIVATE KEY")
        reason = error.reason or "one of them is not a certificate or key"
        raise UnusableFile(f"{cert} and {key} are not a certificate and its key in PEM ({reason})") from None


def _refuse_encrypted_key() -> NoReturn:
    """Password callback that rejects an encrypted private key. Without it, OpenSSL would prompt at the terminal."""
    raise UnusableFile("the key is encrypted; use one without a password")


def _load_authority(context: ssl.SSLContext, path: str) -> None:
    try:
        context.load_verify_locations(path)
        found = context.get_ca_certs()
    except ssl.SSLError:
        found = []
    if not found:
        _check_pem(path, "CERTIFICATE")
        raise UnusableFile(f"{path}: it has no certificate of an authority")


def _check_pem(path: str, label: str) -> None:
    """Raises UnusableFile if the file has no PEM line `-----BEGIN <label>-----`.

    This explains why OpenSSL rejected a file that is in another format, in UTF-16, or joined into one line.
    """
    with open(path, "rb") as file:
        if not re.search(rb"^-----BEGIN [A-Z0-9 ]*%b-----\s*$" % label.encode(), file.read(), re.MULTILINE):
            raise UnusableFile(f"{path}: it has no line -----BEGIN {label}-----; save it in PEM, as UTF-8")


def _check_handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> None:
    """Runs an in-memory TLS handshake between the node's own server and client contexts, to validate its certificate.

    Raises UnusableFile if verification fails, because it would fail with every peer. An expired or not yet valid
    certificate is only logged: the certificate will be renewed, or the clock will be corrected.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_side = server.wrap_bio(to_server, to_client, server_side=True)
    client_side = client.wrap_bio(to_client, to_server)
    try:
        # Call `do_handshake` six times, alternating client and server: a TLS 1.2 handshake needs five, and TLS 1.3
        # needs four.
        for side in (client_side, server_side) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in (_NOT_YET_VALID, _HAS_EXPIRED):
            certificates_log.warning("peers refuse this node's certificate now", extra={"error": error.verify_message})
            return
        reason = _REASONS.get(error.verify_code, error.verify_message)
        raise UnusableFile(f"peers would refuse this certificate: {reason}") from None


class Credentials(NamedTuple):
    """A node's credentials. `signer` is None without PEER_SECRET_FILE, and `certificates` is None without peer TLS."""

    signer: Signer | None
    certificates: Certificates | None
    tokens: Callable[[], tuple[bytes, ...]]
    """Returns the access tokens that are currently valid. An empty result means that clients need no token."""
    client_tls: Callable[[], ssl.SSLContext] | None = None
    """Returns the current TLS context for connecting to peers; None if this node calls them without TLS."""

    def expiries(self) -> list[Expiry]:
        """Returns the certificates in use that are near their end; none without peer TLS."""
        return find_expiries(self.certificates.get().chain, wall_micros()) if self.certificates else []


def load_credentials(settings: Settings) -> Credentials:
    """Loads the secrets, certificates and tokens that the settings name. Raises SettingError if a file is unusable."""
    secrets = _load_lines("PEER_SECRET_FILE", settings.peer_secret_file, read_secrets)
    signer = Signer(secrets, settings.cluster_name, permissive=settings.is_permissive) if secrets else None
    certificates = _load_certificates(settings)
    tokens = _load_lines("CLIENT_TOKEN_FILE", settings.client_token_file, read_tokens)
    client_tls = certificates.client if certificates and settings.calls_with_tls else None
    return Credentials(signer, certificates, tokens or (lambda: ()), client_tls)


def _load_lines(
    name: str, path: str, read: Callable[[str], tuple[bytes, ...]]
) -> Callable[[], tuple[bytes, ...]] | None:
    """Returns a function that gives the current secrets or tokens in the file at `path`, or None if `path` is empty.

    `read` parses the file. `name` is the setting, for error messages.
    """
    if not path:
        return None
    _load(name, partial(check_exists, path))
    return _load(name, lambda: ReloadingValue([path], partial(read, path), name)).get


def _load_certificates(settings: Settings) -> Certificates | None:
    paths = settings.peer_tls_cert, settings.peer_tls_key, settings.peer_tls_ca
    if not any(paths):
        return None
    if not all(paths):
        raise SettingError(f"{TLS_SETTINGS} belong together: set all three, or none")
    for name, path in zip(TLS_SETTINGS.split(", "), paths, strict=True):
        _load(name, partial(check_exists, path))
    return _load(TLS_SETTINGS, lambda: Certificates(*paths))


def _load[Value](name: str, load: Callable[[], Value]) -> Value:
    """Returns the result of `load`. Turns a file error into a SettingError that names the setting `name`."""
    try:
        return load()
    except (UnusableFile, OSError) as error:
        raise SettingError(f"{name} cannot be used: {describe_error(error)}") from None
