"""Network addresses of nodes (host and port), and the parser for addresses in settings."""

import ipaddress
import re
from collections.abc import Sequence
from typing import NamedTuple, override

ALL_INTERFACES = "::"
"""The wildcard host for a listening socket: binds every IPv4 and IPv6 address of the machine."""

_ADDRESS = re.compile(
    r"(?:(?:tcp|https?)://)?"
    r"(?:\[([^][\s/@?#,]+)\]|((?:[\w-]{1,63}\.)*[\w-]{1,63}\.?))"
    r"(?::([0-9]{1,5}))?/?",
    re.IGNORECASE,
)


class Address(NamedTuple):
    """A host and a TCP port. `str()` gives `host:port`, with an IPv6 address in brackets."""

    host: str
    """An IP address or a host name, without brackets."""
    port: int

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_address(text: str, default_port: int) -> Address:
    """Parses `host` or `host:port`, optionally prefixed by `tcp://`, `http://` or `https://`.

    An IPv6 address must be in brackets. Without a port, the result has `default_port`. Raises ValueError for any other
    text.
    """
    match = _ADDRESS.fullmatch(text)
    if not match:
        raise ValueError(text)
    ipv6, name, port = match.groups()
    if ipv6:
        ipaddress.IPv6Address(ipv6.partition("%")[0])
    elif not any(character.isalpha() for character in name):
        # A host without letters must be a valid IPv4 address; the constructor raises ValueError otherwise.
        ipaddress.IPv4Address(name)
    if port is not None and not 0 < int(port) < 65536:
        raise ValueError(text)
    return Address(ipv6 or name, default_port if port is None else int(port))


def is_ip(host: str) -> bool:
    """Returns whether a host is an IP address, not a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(ip: str) -> bool:
    """Returns whether an IP address, as sockets write it, is a loopback address. Fast enough for each request."""
    return ip.startswith("127.") or ip == "::1"


def is_reachable(hosts: Sequence[str]) -> bool:
    """Returns whether other machines can reach a port that listens on `hosts`: whether any host is not loopback."""
    return not all(ipaddress.ip_address(host).is_loopback for host in hosts)
