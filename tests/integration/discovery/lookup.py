"""Discovery against a DNS server, one refresh at a time."""

from typing import Any

import dns.resolver
import pytest

from gossip.sync.peers.discovery import DnsDiscovery
from tests.support.fakes import FakeMonotonicClock


def record_timeouts(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Returns a list that gets the timeout, in seconds, of each DNS lookup that times out from now on."""
    resolve, timeouts = dns.resolver.Resolver.resolve, []

    def record(resolver: dns.resolver.Resolver, *arguments: Any, **options: Any) -> dns.resolver.Answer:
        try:
            return resolve(resolver, *arguments, **options)
        except dns.resolver.LifetimeTimeout:
            timeouts.append(options.get("lifetime") or resolver.lifetime)
            raise

    monkeypatch.setattr(dns.resolver.Resolver, "resolve", record)
    return timeouts


class Lookup:
    """Discovery of one name, with a resolver that a test may replace and a clock that it moves."""

    def __init__(self, resolver: dns.resolver.Resolver, name: str = "gossip.test") -> None:
        self.resolver = resolver
        self.now = FakeMonotonicClock()
        self.discovery = DnsDiscovery(name, 46747, 0.1, lambda: self.resolver, self.now)

    def peers(self) -> set[str]:
        """Returns the peers after one more refresh, as `host:port`."""
        self.discovery.refresh()
        assert len({*self.discovery.addresses}) == len(self.discovery.addresses)
        return {str(address) for address in self.discovery.addresses}
