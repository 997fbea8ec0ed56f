"""Discovery against a DNS server, one refresh at a time."""

import dns.resolver

from gossip.sync.discovery import DnsDiscovery
from tests.support.fakes import FakeMonotonicClock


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
