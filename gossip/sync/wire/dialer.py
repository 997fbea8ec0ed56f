"""Opens TCP and TLS connections to peers, and measures the round-trip time (RTT) to each peer.

The RTT is the shortest time that connecting has taken lately. The peer's kernel accepts connections however busy the
peer's process is, so the RTT measures only the network.
"""

import errno
import socket
import ssl
import time
from collections.abc import Callable

from gossip.bounded import BoundedDict
from gossip.parsing.address import Address
from gossip.security.tls_context import new_context
from gossip.sync.wire.faults import error_fault
from gossip.sync.wire.messages import HandshakeTimedOut, PeerDead, PeerNoResponse, PeerUnreachable

RETRY_ROUND_TRIPS, MIN_RETRY_SECONDS = 3, 0.05
"""The timeout of the first attempt to connect: in RTTs, and its minimum in seconds. A second attempt gets the remaining
time. The kernel would repeat a lost packet only after a second."""

MIN_CONNECT_ROUND_TRIPS = 2
"""RTTs that the first attempt to connect gets however short the timeout is, so that it can reach a distant peer."""

_RECENT_CONNECTS = 4

REQUEST_ROUND_TRIPS = 10
"""RTTs that are added to the timeout of a request or a TLS handshake. Sending 1 MiB in TCP slow start takes seven."""

MAX_NETWORK_SECONDS = 3.0
"""Maximum seconds that a long RTT adds to a request's timeout. A faulty peer can accept connections as slowly as it
likes."""

_MAX_ADDRESSES = 10_000
"""Maximum number of peers whose RTT is remembered. When there are more, all RTTs are forgotten."""

_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN)
"""Error numbers with which the network says that it can't deliver packets to an address."""

type ClientTls = Callable[[], ssl.SSLContext]
"""Returns the TLS context for the next connection. Certificates change while a node runs."""


class RoundTrips:
    """The RTT to each peer, and the times that follow from it. Safe to use from any thread."""

    def __init__(self) -> None:
        self._recent: BoundedDict[Address, tuple[float, ...]] = BoundedDict(_MAX_ADDRESSES)

    def connected(self, address: Address, seconds: float) -> None:
        """Records how long connecting to a peer took."""
        self._recent[address] = (seconds, *self._recent.get(address, ()))[:_RECENT_CONNECTS]

    def retry_seconds(self, address: Address) -> float:
        """Returns the seconds after which an attempt to connect has probably lost a packet."""
        return max(MIN_RETRY_SECONDS, RETRY_ROUND_TRIPS * self._seconds(address))

    def min_connect_seconds(self, address: Address) -> float:
        """Returns the seconds that an attempt to connect needs, with a margin for jitter."""
        return min(MIN_CONNECT_ROUND_TRIPS * self._seconds(address), MAX_NETWORK_SECONDS)

    def network_seconds(self, address: Address) -> float:
        """Returns the seconds to add to the timeout of a request to this peer, for the network's latency."""
        return min(REQUEST_ROUND_TRIPS * self._seconds(address), MAX_NETWORK_SECONDS)

    def _seconds(self, address: Address) -> float:
        return min(self._recent.get(address, (0.0,)))


class Dialer:
    """Connects to peers. Safe to use from any thread."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self.round_trips = RoundTrips()
        self.uses_tls = tls is not None
        self._tls = tls

    def connect(self, address: Address, timeout: float) -> socket.socket:
        """Returns a connected socket. Blocks. Raises PeerFault.

        The peer has `timeout` seconds to accept the connection, and again for the TLS handshake; more if distant.
        """
        connected = self._connect_tcp(address, timeout)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls:
            connected.settimeout(timeout + self.round_trips.network_seconds(address))
            try:
                connected = self._tls().wrap_socket(connected)
            except TimeoutError:
                raise HandshakeTimedOut(f"{address} has not finished the TLS handshake in time") from None
            except OSError as error:
                raise error_fault(address, error) from None
        return connected

    def _connect_tcp(self, address: Address, timeout: float) -> socket.socket:
        """Tries to connect until the peer accepts or refuses, or its time is up."""
        deadline = time.monotonic() + timeout
        retry_seconds = min(self.round_trips.retry_seconds(address), timeout / 2)
        seconds = max(retry_seconds, self.round_trips.min_connect_seconds(address))
        while True:
            began = time.monotonic()
            try:
                connected = socket.create_connection(address, seconds)
            except (OSError, UnicodeError) as error:
                fault = _fault_of(error)
                if fault is PeerNoResponse:  # a missing route fails at once, and may return
                    time.sleep(max(0.0, min(began + retry_seconds, deadline) - time.monotonic()))
                seconds = deadline - time.monotonic()
                if fault is not PeerNoResponse or seconds <= 0:
                    raise fault(f"{address} is not reachable: {error}") from None
            else:
                self.round_trips.connected(address, time.monotonic() - began)
                return connected


def _fault_of(error: OSError | UnicodeError) -> type[PeerUnreachable]:
    """Returns the kind of fault that a failed connect shows: no process, no host, or something else."""
    if isinstance(error, ConnectionRefusedError):
        return PeerDead
    is_silent = isinstance(error, TimeoutError) or (isinstance(error, OSError) and error.errno in _UNREACHABLE)
    return PeerNoResponse if is_silent else PeerUnreachable


def speaks_tls(address: Address, timeout: float) -> bool:
    """Returns whether a TLS handshake with `address` succeeds. No data is sent, so the certificate isn't verified."""
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with socket.create_connection(address, timeout) as plain, context.wrap_socket(plain):
            return True
    except OSError:
        return False
