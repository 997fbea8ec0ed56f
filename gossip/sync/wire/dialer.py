"""Opens TCP and TLS connections to peers, with timeouts that follow the round-trip time (RTT) to each peer.

The RTT is the shortest time that connecting has taken. The peer's kernel accepts connections however busy the peer's
process is, so the RTT measures only the network.
"""

import errno
import socket
import ssl
import time
from collections.abc import Callable

from gossip.address import Address
from gossip.bounded import BoundedDict
from gossip.sync.wire.messages import CertificateExpired, PeerDead, PeerNoResponse, PeerUnreachable, TlsFailed

CONNECT_SECONDS = 0.25
"""Connect timeout in seconds for a peer whose RTT is unknown."""

CONNECT_ROUND_TRIPS = 3
"""Connect timeout for a peer whose RTT is known, in RTTs. An address that takes longer probably has no pod any more."""

MIN_CONNECT_SECONDS, MAX_CONNECT_SECONDS = 0.05, 0.6
"""Bounds in seconds of the connect timeout that is derived from the RTT."""

REQUEST_ROUND_TRIPS = 10
"""RTTs that a request may take: one to connect, up to two for TLS, and seven to send 1 MiB in TCP slow start."""

MAX_NETWORK_SECONDS = 3.0
"""Maximum seconds that a long RTT adds to a request's timeout. A faulty peer can accept connections as slowly as it
likes."""

_MAX_ADDRESSES = 10_000
"""Maximum number of peers whose RTT is remembered. When there are more, all RTTs are forgotten."""

_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN)
"""Error numbers with which the network says that it can't deliver packets to an address."""

ClientTls = Callable[[], ssl.SSLContext]
"""Returns the TLS context for the next connection. Certificates change while a node runs."""


class RoundTrips:
    """The shortest RTT to each peer, and the timeouts that follow from it. Safe to use from any thread."""

    def __init__(self) -> None:
        self._seconds: BoundedDict[Address, float] = BoundedDict(_MAX_ADDRESSES)

    def connected(self, address: Address, seconds: float) -> None:
        """Records how long connecting to a peer took."""
        self._seconds[address] = min(seconds, self._seconds.get(address, seconds))

    def not_connected(self, address: Address) -> None:
        """Forgets a peer's round-trip time (RTT) after a connect timeout. The timeout is derived from the shortest RTT
        seen, so if the RTT has grown, keeping the old one could make every further attempt time out."""
        self._seconds.pop(address, None)

    def connect_timeout(self, address: Address) -> float:
        """Returns the seconds after which a peer that accepts no connection counts as unreachable."""
        seconds = self._seconds.get(address)
        if seconds is None:
            return CONNECT_SECONDS
        return min(max(MIN_CONNECT_SECONDS, CONNECT_ROUND_TRIPS * seconds), MAX_CONNECT_SECONDS)

    def network_seconds(self, address: Address) -> float:
        """Returns the seconds to add to the timeout of a request to this peer, for the network's latency."""
        return min(REQUEST_ROUND_TRIPS * self._seconds.get(address, 0.0), MAX_NETWORK_SECONDS)


class Dialer:
    """Connects to peers. Safe to use from any thread."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self.round_trips = RoundTrips()
        self.uses_tls = tls is not None
        self._tls = tls

    def connect(self, address: Address, timeout: float, fail_fast: bool) -> socket.socket:
        """Returns a non-blocking socket within `timeout` seconds plus the network's latency. Blocks.

        With `fail_fast`, it gives up after a few RTTs if nothing answers. Raises PeerUnreachable or TlsFailed.
        """
        began = time.monotonic()
        connect_timeout = min(timeout, self.round_trips.connect_timeout(address)) if fail_fast else timeout
        try:
            connected = socket.create_connection(address, connect_timeout)
        except (OSError, UnicodeError) as error:
            fault = _fault_of(error)
            if fault is PeerNoResponse:
                self.round_trips.not_connected(address)
            raise fault(f"{address} is not reachable: {error}") from None
        self.round_trips.connected(address, time.monotonic() - began)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls:
            deadline = began + timeout + self.round_trips.network_seconds(address)
            connected.settimeout(max(0.001, deadline - time.monotonic()))
            try:
                connected = self._tls().wrap_socket(connected)
            except ssl.SSLError as error:
                raise tls_fault(address, error) from None
            except OSError as error:
                raise PeerUnreachable(f"{address} is not reachable: {error}") from None
        connected.setblocking(False)
        return connected


def _fault_of(error: OSError | UnicodeError) -> type[PeerUnreachable]:
    """Returns the kind of fault that a failed connect shows: no process, no host, or something else."""
    if isinstance(error, ConnectionRefusedError):
        return PeerDead
    is_silent = isinstance(error, TimeoutError) or (isinstance(error, OSError) and error.errno in _UNREACHABLE)
    return PeerNoResponse if is_silent else PeerUnreachable


def tls_fault(address: Address, error: ssl.SSLError) -> TlsFailed:
    """Returns the fault for a TLS error. If a certificate has expired, its text says on which node."""
    if "alert certificate expired" in str(error):  # a TLS alert comes from the peer, so our certificate has expired
        return CertificateExpired(
            f"{address} says that this node's certificate has expired: renew PEER_TLS_CERT ({error})"
        )
    if "certificate has expired" in str(error):
        return CertificateExpired(f"the certificate of {address} has expired: renew PEER_TLS_CERT there ({error})")
    return TlsFailed(f"TLS with {address} failed: {error}")
