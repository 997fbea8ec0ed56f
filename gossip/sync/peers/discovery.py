"""Discovery: finds the addresses of peers, by looking names up on a thread of its own.

Users give peers by IP address, by host name (`HostDiscovery`), or by one name with many DNS records, such as that of a
headless Service (`DnsDiscovery`). The same lookups give a new node the pods that are ready (`ReadyPods`).

Invariants:

- Addresses only: discovery introduces addresses. `gossip.sync.peers.membership` decides which nodes are alive.
- Last good answer: a failed lookup says nothing about peers, so the last good answer is kept. A truncated answer adds
  addresses, but removes none.
- No blocking: no request or gossip round waits for a lookup; other threads see only IP addresses that were already
  found. Only a stopping node waits briefly, to find the node that replaces it.
- Outdated caches: DNS caches may return the addresses of deleted pods. So the first answers don't prove that a new node
  is alone, unless a node runs at one of the addresses, which may be the new node itself (`search_seconds`).

Only this module imports `dns`, and it does so lazily: a node that needs no DNS runs without dnspython.
"""

import logging
import random
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from io import StringIO
from ipaddress import ip_address
from itertools import chain, pairwise
from typing import TYPE_CHECKING, NamedTuple, override

from gossip.config.settings import Settings
from gossip.observability.logs import faults_log
from gossip.observability.repeats import SUBJECT
from gossip.parsing.address import Address, is_ip
from gossip.threads import SYSTEM_THREADS, Daemon, Threads

if TYPE_CHECKING:
    import dns.name
    import dns.rdtypes.IN.SRV
    import dns.resolver

MIN_REFRESH_SECONDS = 1.0
"""The shortest time between lookups, however short the gossip interval is, to spare DNS servers."""

MAX_REFRESH_SECONDS = 30.0
"""The longest time between lookups, even if the TTL is longer, because pods come and go quickly."""

JITTER = 0.2
"""Each DNS refresh is delayed by up to this fraction of its interval. Otherwise all nodes would query at the moment
when a DNS cache's entry expires."""

KEEP_OMITTED_SECONDS = 300.0
"""How long to keep an address that truncated DNS answers omit. Servers shuffle their records, so a later answer soon
has the address again if it still exists."""

ABSENT_TYPE_RETRY_SECONDS = 300.0
"""Interval between lookups of AAAA records for a name that has only ever had A records, or the reverse. Most names have
one type, so looking up the other at each refresh would be wasted."""

LOOKUP_SECONDS = 2.0
"""Timeout of one DNS lookup. Each attempt at one server gets a quarter of this time, so that lost datagrams are
retried."""

REFRESH_SECONDS = 5.0
"""Timeout of all DNS lookups of one refresh together."""

UNCONFIRMED_SECONDS = 3.0
"""Seconds that a starting node keeps looking for peers if no node answers at the addresses to which the host names in
the PEERS setting resolve. At one DNS lookup per second, that usually outlasts an outdated cached answer."""

EMPTY_SECONDS = 10.0
"""How long a starting node keeps looking for peers if DNS says that the Service has no addresses, an answer that DNS
servers cache for 5 s by default. Also applies if the names in PEERS can't be looked up, as on an offline laptop."""

OUTDATED_SECONDS = 40.0
"""How long a starting node keeps looking for peers if no node answers at the Service's addresses, or if DNS fails. Many
clusters cache DNS answers for 30 s."""

NO_SIDECAR_ADVICE = "if it has no sidecar, remove the label by which the Services select it"
"""For a pod in the ready list that gives no answer."""

_NO_SUCH_HOST = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))

log = logging.getLogger("gossipcar.peers")


class LookupProblem(NamedTuple):
    """Why discovery can't tell whether peers exist."""

    reason: str
    may_be_dns_lag: bool
    """Whether a DNS cache can cause this for a while, as at a first install."""


class Discovery[Query](Daemon, ABC):
    """A source of peer addresses that refreshes itself periodically on its own thread. `find_sources` creates the
    sources.

    `Query` is the key of one lookup: a host name with a port for `HostDiscovery`, a record type for `DnsDiscovery`.
    """

    SETTING: str
    """The setting that has the names."""

    def __init__(self, lookups: Iterable[Query], threads: Threads = SYSTEM_THREADS) -> None:
        self._answers: dict[Query, tuple[Address, ...]] = dict.fromkeys(lookups, ())
        """The peer addresses from the last successful answer to each DNS lookup."""
        self._wake = threads.new_event()
        self._refreshed = threads.new_event()
        super().__init__("discovery", self._run, self._wake.set, threads)
        self._logged = ("", "")
        """The outcome (such as failed, truncated or empty) and the looked-up name of the last DNS refresh, so that only
        changes are logged."""
        self._is_urgent: Callable[[], bool] = lambda: False
        self.complete = False
        """Whether each looked-up host name had at least one address after the last DNS refresh."""
        self.truncated: set[Query] = set()
        """The lookups whose last DNS answer was truncated, and so had only some of the addresses."""
        self.addresses: tuple[Address, ...] = ()
        """The peer addresses found by the latest lookups. The tuple is replaced as a whole, so readers need no lock."""
        self.failure: Exception | None = TimeoutError("DNS has not answered yet")
        """The error of a DNS lookup that failed when peers were last looked up; None if all lookups succeeded."""

    @abstractmethod
    def refresh(self) -> float:
        """Looks the peers up again and updates `addresses`, in bounded time. Returns the seconds until the next
        refresh."""

    @abstractmethod
    def search_seconds(self, any_node_answers: bool) -> float:
        """Returns the seconds that a starting node should wait for further peers, because this source's last lookup of
        peer addresses may be outdated.

        `any_node_answers` says whether a node of the cluster, possibly this node, runs at an address from that lookup.
        """

    def lookup_problem(self, any_node_answers: bool) -> LookupProblem | None:
        """Returns why this discovery source can't tell whether peers exist; None if it can.

        A failed lookup doesn't count if earlier or other lookups found addresses, and a node answers at one of them
        (`any_node_answers`).
        """
        if self.failure and not (self.addresses and any_node_answers):
            reason = "DNS does not answer, so this node cannot find the peers that may have the map"
            return LookupProblem(reason, may_be_dns_lag=False)
        return None

    @override
    def start(self, is_urgent: Callable[[], bool] = lambda: False) -> None:
        """Starts the thread that looks up peers. While `is_urgent` returns True, the thread refreshes each second,
        whatever the DNS TTL is."""
        self._is_urgent = is_urgent
        super().start()

    def refresh_now(self, timeout: float) -> None:
        """Triggers a DNS refresh of the peer addresses at once, and blocks until a refresh has finished or `timeout`
        seconds have passed."""
        self._refreshed.clear()
        self._wake.set()
        self._refreshed.wait(timeout)

    def _run(self) -> None:
        while not self._stopping.is_set():
            try:
                delay = self.refresh()
            # A bug must fail only this DNS refresh, not end the discovery thread.
            except Exception:
                log.exception("discovery failed")
                delay = MAX_REFRESH_SECONDS
            if self._is_urgent():
                delay = min(delay, MIN_REFRESH_SECONDS)
            self._refreshed.set()
            self._wake.wait(delay * random.uniform(1, 1 + JITTER))
            self._wake.clear()

    def _look_up_all(
        self, look_up: Callable[[Query], Iterable[Address]], errors: tuple[type[Exception], ...]
    ) -> list[Query]:
        """Runs each lookup, and updates `addresses` after each. Returns the lookups that raised one of `errors`; these
        keep their last good answer."""
        failed, failure = [], None
        for lookup in self._answers:
            try:
                self._answers[lookup] = tuple(look_up(lookup))
            except errors as error:
                failed.append(lookup)
                failure = error
            self.addresses = tuple(dict.fromkeys(chain(*self._answers.values())))
        self.failure = failure
        return failed

    def _log_dns_state(self, name: str) -> None:
        """Logs the outcome of a DNS refresh (failed, truncated, empty or recovered) if it differs from that of the
        previous refresh."""
        state = "failing" if self.failure else "truncated" if self.truncated else "found" if self.complete else "empty"
        if (state, name) == self._logged:
            return
        previous_state, _ = self._logged
        self._logged = state, name
        about = {SUBJECT: f"DNS for {self.SETTING}", "asked": name}
        if self.failure:
            consequence = "the last addresses are kept" if self.complete else "no new peers are found"
            log.warning("DNS fails", extra={**about, "so": consequence, "error": self.failure})
        elif self.truncated:
            consequence = "only some peers are known; allow TCP to the DNS servers"
            log.warning("DNS answers are truncated", extra={**about, "so": consequence})
        elif not self.complete:
            log.info("DNS has no addresses yet", extra=about)
        elif previous_state == "empty":
            log.info("DNS has addresses now", extra=about)
        elif previous_state:
            faults_log.info("DNS answers again", extra=about)


class HostDiscovery(Discovery[Address]):
    """Resolves the host names in PEERS with the system's resolver, which also reads /etc/hosts."""

    SETTING = "PEERS"

    @override
    def refresh(self) -> float:
        # `getaddrinfo` raises UnicodeError for a malformed name, such as `a..b`.
        failed = self._look_up_all(_resolve, (OSError, UnicodeError))
        missing = [peer for peer, answer in self._answers.items() if not answer]
        self.complete = not missing
        self._log_dns_state(", ".join(peer.host for peer in failed or missing or self._answers))
        return MIN_REFRESH_SECONDS if missing else MAX_REFRESH_SECONDS

    @override
    def search_seconds(self, any_node_answers: bool) -> float:
        if self.complete and (any_node_answers or all(ip_address(peer.host).is_loopback for peer in self.addresses)):
            # Wait 0 seconds for further peers. The DNS answers can be trusted, because a node answers at one of the
            # addresses, or all of them are on this machine.
            return 0.0
        return EMPTY_SECONDS if self.failure and not self.addresses else UNCONFIRMED_SECONDS


def _resolve(peer: Address) -> list[Address]:
    """Returns the IPv4 addresses of a host, or its IPv6 addresses if it has none. Nodes listen on both IP families, so
    one is enough. Returns an empty list for an unknown host."""
    try:
        found = socket.getaddrinfo(peer.host, peer.port, type=socket.SOCK_STREAM)
    except socket.gaierror as error:
        if error.errno in _NO_SUCH_HOST:
            return []
        raise
    ipv4 = [sockaddr for family, _, _, _, sockaddr in found if family == socket.AF_INET]
    ipv6 = [sockaddr for family, _, _, _, sockaddr in found if family == socket.AF_INET6]
    return [Address(str(sockaddr[0]), peer.port) for sockaddr in ipv4 or ipv6]


type AnyDiscovery = Discovery[Address] | Discovery[str]
"""A source of peer addresses of either kind: `HostDiscovery` or `DnsDiscovery`."""


def split_by_kind(peers: Iterable[Address]) -> tuple[list[Address], list[Address]]:
    """Returns the peers given by IP address, and those given by host name, without duplicates."""
    unique = list(dict.fromkeys(peers))
    return [peer for peer in unique if is_ip(peer.host)], [peer for peer in unique if not is_ip(peer.host)]


def find_sources(settings: Settings) -> tuple[list[Address], list[AnyDiscovery]]:
    """Returns the peers that the settings give by IP address, and the `Discovery` objects that look up the other peers.

    Raises DnsUnavailable.
    """
    fixed, names = split_by_kind(settings.peers)
    discoveries: list[AnyDiscovery] = [HostDiscovery(names)] if names else []
    if settings.service_dns_name:
        interval = max(MIN_REFRESH_SECONDS, settings.gossip_interval)
        discoveries.append(DnsDiscovery(settings.service_dns_name, settings.default_peer_port, interval))
    return fixed, discoveries


def known_peers(fixed: Sequence[Address], discoveries: Sequence[AnyDiscovery]) -> Sequence[Address]:
    """Returns the fixed and the discovered addresses, without duplicates.

    If only one source has addresses, returns that source's own sequence, so that callers can cheaply detect with `is`
    that nothing has changed.
    """
    known = fixed
    for discovery in discoveries:
        if found := discovery.addresses:
            known = [*dict.fromkeys((*known, *found))] if known else found
    return known


def search_seconds(discoveries: Sequence[AnyDiscovery], any_node_answers: bool) -> float:
    """Returns the longest `Discovery.search_seconds` of the sources."""
    return max((source.search_seconds(any_node_answers) for source in discoveries), default=0.0)


type NewResolver = Callable[[], dns.resolver.Resolver]
"""Returns a resolver for one lookup. Raises DnsUnavailable."""


class DnsUnavailable(Exception):
    """DNS lookups are impossible, because dnspython or a DNS server is missing. The exception's text says which."""


def system_resolver() -> dns.resolver.Resolver:
    """Returns a resolver as /etc/resolv.conf configures it. Raises DnsUnavailable."""
    try:
        import dns.resolver
        from dns.exception import DNSException
    except ImportError:
        raise DnsUnavailable("the package dnspython is missing: pip install dnspython") from None
    try:
        return dns.resolver.Resolver()
    except dns.resolver.NoResolverConfiguration:
        raise DnsUnavailable("no DNS server is configured in /etc/resolv.conf") from None
    # dnspython rejects a line of /etc/resolv.conf, so the file is read again without the invalid values.
    except ValueError, DNSException:
        with open("/etc/resolv.conf", encoding="utf-8", errors="replace") as file:
            valid = StringIO(valid_lines(file.read()))
        # dnspython takes a file, although up to 2.8 its annotation allows only a path.
        return dns.resolver.Resolver(valid)  # type: ignore[arg-type, unused-ignore]


def valid_lines(resolv_conf: str) -> str:
    """Returns the text of a resolv.conf without the addresses and domains that dnspython rejects and glibc and musl
    ignore.

    If no name server is left, adds 127.0.0.1, as glibc and musl do.
    """
    import dns.inet
    import dns.name
    from dns.exception import DNSException

    def is_domain(word: str) -> bool:
        try:
            return bool(dns.name.from_text(word))
        except DNSException, UnicodeError:
            return False

    servers, lines = [], []
    for keyword, *values in filter(None, map(str.split, resolv_conf.splitlines())):
        if keyword == "nameserver":
            servers += [f"nameserver {value}" for value in values[:1] if dns.inet.is_address(value)]
        elif keyword in ("domain", "search"):
            lines.append(" ".join([keyword, *filter(is_domain, values)]))
        else:
            lines.append(" ".join([keyword, *values]))
    return "\n".join([*lines, *(servers or ["nameserver 127.0.0.1"])])


def search_names(resolver: dns.resolver.Resolver, name: str | dns.name.Name) -> list[dns.name.Name]:
    """Returns the fully qualified names to try for `name`, in the order of resolv.conf(5): a name with fewer than
    `ndots` dots tries the search list first.

    In a pod, the search list has `svc.DOMAIN`. So `SERVICE.NAMESPACE.svc` expands to only one name.
    """
    import dns.name

    relative = dns.name.from_text(name, origin=None) if isinstance(name, str) else name
    if relative.is_absolute():
        return [relative]
    # In a shorter name, `svc` is a namespace or a Service. An SRV name's `_PORT._PROTOCOL` doesn't count.
    host_labels = [label for label in relative.labels if not label.startswith(b"_")]
    if len(host_labels) >= 3 and relative.labels[-1] == b"svc" and (services := _services_domain(resolver)):
        return [relative.concatenate(services.parent())]
    as_written = relative.concatenate(dns.name.root)
    searched = []
    for suffix in resolver.search or [resolver.domain]:
        try:
            searched.append(relative.concatenate(suffix))
        except dns.name.NameTooLong:
            continue
    ndots = 1 if resolver.ndots is None else resolver.ndots
    has_enough_dots = len(relative.labels) > ndots
    return list(dict.fromkeys([as_written, *searched] if has_enough_dots else [*searched, as_written]))


def service_name(resolver: dns.resolver.Resolver, name: str | dns.name.Name) -> dns.name.Name | None:
    """Returns the fully qualified name of a Service: `SERVICE`, `SERVICE.NAMESPACE`, or its full name.

    Returns None for any other name, or outside a pod, whose search list has `NAMESPACE.svc.DOMAIN svc.DOMAIN`.
    """
    import dns.name

    relative = dns.name.from_text(str(name), origin=None)
    namespace = _namespace_domain(resolver)
    if namespace is None or relative.is_absolute():
        return None
    services = namespace.parent()
    full = relative.derelativize({1: namespace, 2: services}.get(len(relative), dns.name.root))
    return full if full.is_subdomain(services) else None


def _namespace_domain(resolver: dns.resolver.Resolver) -> dns.name.Name | None:
    """Returns `NAMESPACE.svc.DOMAIN` from a pod's search list, where `svc.DOMAIN` follows it; None outside a pod."""
    for namespace, services in pairwise(resolver.search):
        if services.labels[0] == b"svc" and namespace.labels[1:] == services.labels:
            return namespace
    return None


def _services_domain(resolver: dns.resolver.Resolver) -> dns.name.Name | None:
    """Returns `svc.DOMAIN` from the search list; None if the list lacks it."""
    if namespace := _namespace_domain(resolver):  # which also begins with `svc` if that is the namespace's name
        return namespace.parent()
    return next((suffix for suffix in resolver.search if suffix.labels[0] == b"svc"), None)


class DnsDiscovery(Discovery[str]):
    """Finds peers through one DNS name: by its A and AAAA records, or by its SRV records if the name starts with
    `_`."""

    SETTING = "SERVICE_DNS_NAME"

    def __init__(
        self,
        name: str,
        port: int,
        interval: float,
        resolver: NewResolver = system_resolver,
        now: Callable[[], float] = time.monotonic,
        threads: Threads = SYSTEM_THREADS,
    ) -> None:
        """`port` is the peer port for addresses from A and AAAA records, which have no port. `interval` is the minimum
        time between refreshes, in seconds. Raises DnsUnavailable."""
        super().__init__(["SRV"] if name.startswith("_") else ["A", "AAAA"], threads)
        # Fails at startup if DNS is unusable, instead of in every lookup.
        resolver()
        self._name = name
        self._has_listed = False
        """Whether the DNS name that lists the peers has ever resolved to an address."""
        self._port = port
        self._interval = interval
        self._make_resolver = resolver
        self._now = now
        self._absent_type_retry_at = dict.fromkeys(self._answers, 0.0)
        """For each record type that the peers' DNS name has never had: the monotonic time before which that type is not
        looked up again, as long as another type gives addresses."""
        self._found_as: dns.name.Name | None = None
        """The fully qualified name that last had records. The search stops at this name, because later names on the
        search list may belong to another service."""
        self._deadline = 0.0
        """When all DNS lookups of the current refresh of peer addresses must have ended, in monotonic seconds."""
        self._ttls: list[float] = []
        """The TTLs in seconds of the DNS answers in the current refresh. The shortest sets the time of the next
        refresh."""
        self._last_seen: dict[str, dict[Address, float]] = {}
        """For each DNS record type: its peer addresses, each with the monotonic time of the last answer that had the
        address."""

    @override
    def refresh(self) -> float:
        from dns.exception import DNSException

        self._deadline = time.monotonic() + REFRESH_SECONDS
        self._ttls = []
        self.truncated.clear()
        failed = self._look_up_all(self._look_up, (DNSException, DnsUnavailable, OSError))
        self.complete = bool(self.addresses)
        self._has_listed |= self.complete
        if not self.complete:
            self._found_as = None
        self._log_dns_state(f"{self._name} ({', '.join(failed)})" if failed else self._name)
        if all(len(answer) <= 1 for answer in self._answers.values()):
            # A single address is probably this node's own, and peers may start soon, so the next lookup ignores the DNS
            # TTL.
            return min(MAX_REFRESH_SECONDS, self._interval)
        return min(MAX_REFRESH_SECONDS, max(self._interval, min(self._ttls, default=0.0)))

    @override
    def search_seconds(self, any_node_answers: bool) -> float:
        if self.complete:
            return 0.0 if any_node_answers else OUTDATED_SECONDS
        return OUTDATED_SECONDS if self.failure else EMPTY_SECONDS

    @override
    def lookup_problem(self, any_node_answers: bool) -> LookupProblem | None:
        if (problem := super().lookup_problem(any_node_answers)) or self._has_listed:
            return problem
        return LookupProblem(
            f"{self._name} has no addresses, not even this node's: a DNS cache may need 30 s to list a new Service; "
            "otherwise, make it a headless Service that selects this pod, with publishNotReadyAddresses",
            may_be_dns_lag=True,
        )

    def _look_up(self, record_type: str) -> list[Address]:
        """Returns the peer addresses from the configured DNS name's records of one type: A, AAAA or SRV."""
        if self.addresses and self._now() < self._absent_type_retry_at.get(record_type, 0.0):
            return []
        answer = self._resolve(self._name, record_type)
        if answer is None:
            if self.addresses and record_type in self._absent_type_retry_at:
                self._absent_type_retry_at[record_type] = self._now() + ABSENT_TYPE_RETRY_SECONDS
            return []
        self._absent_type_retry_at.pop(record_type, None)
        if record_type == "SRV":
            found = [Address(host, record.port) for record in answer for host in self._srv_hosts(answer, record)]
        else:
            found = [Address(record.address, self._port) for record in answer]
        if found and answer.rrset:
            self._ttls.append(float(answer.rrset.ttl))
        now = self._now()
        # A truncated DNS answer omits addresses that still exist, so the addresses of earlier answers are kept for a
        # while.
        before = self._last_seen.get(record_type, {}) if record_type in self.truncated else {}
        kept = {address: seen for address, seen in before.items() if now - seen < KEEP_OMITTED_SECONDS}
        self._last_seen[record_type] = kept | dict.fromkeys(found, now)
        return [*self._last_seen[record_type]]

    def _resolve(self, name: str | dns.name.Name, record_type: str) -> dns.resolver.Answer | None:
        """Returns the first DNS answer along the search list, or None if no name on the list has records of this type.

        Raises DNSException, DnsUnavailable or OSError if nothing was found and a lookup failed. The search of dnspython
        is not used, because it stops at the first failure. In a pod, a company's domain whose server is down would then
        hide the cluster's own names.
        """
        from dns.exception import DNSException
        from dns.resolver import NXDOMAIN, NoAnswer

        resolver = self._make_resolver()
        resolver.timeout = LOOKUP_SECONDS / 4
        failure: Exception | None = None
        for candidate in self._candidates(resolver, name):
            lifetime = min(LOOKUP_SECONDS, self._deadline - time.monotonic())
            if lifetime <= 0:
                raise failure or TimeoutError(f"no time left to look up {candidate}")
            try:
                answer = resolver.resolve(candidate, record_type, search=False, lifetime=lifetime)
                self._found_as = candidate
                return answer
            except NXDOMAIN, NoAnswer:
                pass
            except (DNSException, OSError) as error:
                if truncated := _truncated_answer(error, candidate, record_type):
                    self.truncated.add(record_type)
                    return truncated
                failure = error
            if candidate == self._found_as:
                break
        if failure:
            raise failure
        return None

    def _candidates(self, resolver: dns.resolver.Resolver, name: str | dns.name.Name) -> list[dns.name.Name]:
        return search_names(resolver, name)

    def _srv_hosts(self, answer: dns.resolver.Answer, record: dns.rdtypes.IN.SRV.SRV) -> list[str]:
        """Returns the IP addresses of an SRV record's target: from the answer if it has them, else by more lookups."""
        included = [
            host.address
            for rrset in answer.response.additional
            if rrset.name == record.target and rrset.rdtype.name in ("A", "AAAA")
            for host in rrset
        ]
        return included or [
            host.address for record_type in ("A", "AAAA") for host in self._resolve(record.target, record_type) or ()
        ]


class ReadyPods(DnsDiscovery):
    """The *ready list*: the pods that Kubernetes calls ready, from a Service without `publishNotReadyAddresses`.

    It introduces no peers. It tells a new node that a silent pod still runs (`gossip.sync.bootstrap.copying`).
    """

    SETTING = "READY_DNS_NAME"

    @override
    def search_seconds(self, any_node_answers: bool) -> float:
        return EMPTY_SECONDS if self.failure else 0.0  # an empty list is usual: no pod is ready at a first install

    @override
    def _candidates(self, resolver: dns.resolver.Resolver, name: str | dns.name.Name) -> list[dns.name.Name]:
        """An empty list looks like an unknown name, so the search would go on in the machine's domains. A wildcard or
        a failure there would then stand for a ready pod."""
        full_name = service_name(resolver, name)
        return [full_name] if full_name else search_names(resolver, name)


def find_ready_pods(settings: Settings) -> ReadyPods | None:
    """Returns the ready list; None if the node has no use for one. Raises DnsUnavailable."""
    if not (settings.ready_dns_name and settings.is_strict):
        return None
    return ReadyPods(settings.ready_dns_name, settings.default_peer_port, MIN_REFRESH_SECONDS)


def _truncated_answer(error: Exception, name: dns.name.Name, record_type: str) -> dns.resolver.Answer | None:
    """Returns the partial UDP answer inside a lookup's error, if the answer was truncated and the retry over TCP
    failed; otherwise None."""
    from dns.message import Truncated
    from dns.rdataclass import IN
    from dns.rdatatype import RdataType
    from dns.resolver import Answer

    # dnspython records each failed attempt as a tuple that ends with the exception and the response.
    for *_, reason, _ in getattr(error, "kwargs", {}).get("errors", ()):
        if isinstance(reason, Truncated) and reason.kwargs["message"].answer:
            return Answer(name, RdataType.from_text(record_type), IN, reason.kwargs["message"])
    return None
