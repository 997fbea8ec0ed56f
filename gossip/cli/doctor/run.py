"""Runs all of the doctor's checks in order, and defines the checks of the settings, of Python and of resource limits.

Each finding is printed immediately, because some checks take seconds.
"""

import importlib.util
import ipaddress
import logging
import os
import platform
import threading
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence

from gossip.cli import DONE, NEGATIVE, WrongUsage, write_line
from gossip.cli.client_commands import NewParser, read_token
from gossip.cli.doctor import WARNING, WRONG, Finding, ok, warning, wrong
from gossip.cli.doctor.causes import HERE, check_cpu, check_wait_numbers, compare_settings, is_throttled
from gossip.cli.doctor.node import ExaminedNode
from gossip.cli.doctor.peers import NameLookup, PeerCheck, bind_problem, is_own_host
from gossip.cli.doctor.ports import PortCheck
from gossip.cli.doctor.ready_list import ReadyListCheck
from gossip.cli.doctor.reports import check_atomic_commands, check_faults, check_refusals
from gossip.client import GossipcarError, RequestRefused
from gossip.config.setting_warnings import find_setting_warnings
from gossip.config.settings import SETTINGS, SettingError, Settings, add_flags, explain_pod_defaults, load_settings
from gossip.config.shared_settings import shared_values, shared_values_in
from gossip.container.memory_limit import MemoryLimit
from gossip.frontends.limits import files_needed, max_client_connections
from gossip.net.limits import raise_open_files_limit
from gossip.observability.ignored_input import IgnoredInput
from gossip.parsing.address import Address
from gossip.seeds.reader import load_seed_file
from gossip.sync.push.links import MAX_LINKS
from gossip.sync.push.wait_setting import ALL, WaitSetting

_NO_NODE = ok("node", "no node runs here")
_UNCHECKED = "nothing was checked"


def declare_doctor(new_parser: NewParser) -> None:
    """Declares `gossipcar doctor`, which takes the flags of a node."""
    text = (
        "Check the settings, DNS, ports, peers and clocks of a node, and say how to fix problems. Run it with the "
        "flags and environment of the node, before the node starts or beside it. With --url, it examines a running "
        "node from outside, which shows less. It changes nothing."
    )
    command = new_parser(text, "0 nothing is wrong; 1 a check found a problem; 2 wrong usage")
    command.add_argument(
        "--url", help="URL of the node to examine from outside [GOSSIPCAR_URL, if no setting is given]"
    )
    command.add_argument(
        "--token-file", metavar="FILE", help="with a URL: file whose first line is the token [GOSSIPCAR_TOKEN_FILE]"
    )
    add_flags(command)
    command.set_defaults(execute=run_doctor)


def run_doctor(args: Namespace) -> int:
    """Runs `gossipcar doctor`: prints each check's result and a summary. Returns exit status 1 on errors, else 0."""
    # Silence the log output of the node's modules, because the doctor's report shows the same problems.
    logging.basicConfig(handlers=[logging.NullHandler()])
    findings = []
    for finding in _choose_checks(args):
        write_line(str(finding))
        findings.append(finding)
    is_wrong = any(finding.level == WRONG for finding in findings)
    if is_wrong:
        write_line("See docs/runbook.md#what-the-doctor-finds for details")
    write_line(_summarize(findings))
    return NEGATIVE if is_wrong else DONE


def _summarize(findings: Sequence[Finding]) -> str:
    """Returns the report's last line. It is `nothing is wrong` only if a node runs, and has no warnings."""
    counts = Counter(finding.level for finding in findings)
    parts = [
        {0: "", 1: "1 thing is wrong"}.get(counts[WRONG], f"{counts[WRONG]} things are wrong"),
        {0: "", 1: "1 warning"}.get(counts[WARNING], f"{counts[WARNING]} warnings"),
        _NO_NODE.text if _NO_NODE in findings else "",
    ]
    return "; ".join(filter(None, parts)) or "nothing is wrong"


def _choose_checks(args: Namespace) -> Iterator[Finding]:
    """Yields the findings about the node at --url, or else with the given settings, or else at GOSSIPCAR_URL."""
    flags, url = vars(args), os.environ.get("GOSSIPCAR_URL")
    if args.url:
        if flag := next((setting.flag for setting in SETTINGS if flags[setting.field] is not None), None):
            raise WrongUsage(f"give either --url, or a node's flags such as {flag}")
        yield from _check_from_outside(args.url, read_token(args.token_file), if_unchecked=wrong)
        return
    try:
        settings = load_settings(flags, os.environ)
    except SettingError as error:
        yield wrong("settings", str(error))
        return
    if url and not settings.explicit:
        # Applications set the variable, too, and their pipelines may run the doctor before a node starts.
        try:
            yield from _check_from_outside(url, read_token(args.token_file), if_unchecked=warning)
        except WrongUsage as error:
            yield warning("node", f"{_UNCHECKED}: {error}")
        return
    if args.token_file:
        raise WrongUsage("--token-file needs --url; with a node's settings, give --client-token-file")
    if url:
        yield ok("GOSSIPCAR_URL", "ignored, because a node's settings are given; to use the URL, write --url")
    yield from _check_beside(settings)


def _check_from_outside(url: str, token: str | None, if_unchecked: Callable[[str, str], Finding]) -> Iterator[Finding]:
    try:
        node = ExaminedNode(url, token)
    except ValueError as error:
        raise WrongUsage(str(error)) from None
    except GossipcarError as error:
        wants_token = isinstance(error, RequestRefused) and error.status == 401
        advice = "; name a file with the token in --token-file or GOSSIPCAR_TOKEN_FILE" if wants_token else ""
        yield if_unchecked("node", f"{_UNCHECKED}: {error}{advice}")
        return
    yield ok("node", f'{node.stats.get("name") or "a node"} answers; "{HERE}" below is that node')
    yield from node.check()
    yield from node.warnings()
    yield from node.failing_peers(checked=())
    yield from _check_causes(shared_values_in(node.stats), node, peers={})
    yield ok(
        "not checked",
        "its ports, limits of the host, DNS, and its peers' settings and clocks: for these, run the doctor beside the "
        "node, with its settings",
    )


def _check_beside(settings: Settings) -> Iterator[Finding]:
    yield check_settings(settings)
    yield from (ok(name, text) for name, text in explain_pod_defaults(settings).items())
    yield check_python(settings)
    yield check_open_files(settings)
    yield check_threads(settings)
    yield check_own_address(settings)
    ignored_input = IgnoredInput()
    try:
        ignored_input.note("SEED_FILE", load_seed_file(settings).problems)
    except SettingError as error:
        yield wrong("settings", str(error))  # a node that has started with an earlier file still runs
    try:
        peers = PeerCheck(settings)
    except SettingError as error:
        yield from _own_warnings(settings, ignored_input)  # a guessed name may be the cause
        yield wrong("settings", str(error))
        return
    ports = PortCheck(settings, peers)
    yield from ports.check()
    if not ports.node_runs:
        yield _NO_NODE
    # A running node knows better: it may have other settings than the doctor, or another container.
    if ports.node and "warnings" in ports.stats:
        yield from ports.node.warnings()
    else:
        yield from _own_warnings(settings, ignored_input)
        yield from (warning("certificate", expiry.warning) for expiry in peers.credentials.expiries())
    others: list[Address] = []
    if not ports.has_other_settings:  # otherwise, findings about the doctor's settings would contradict the node
        yield from check_scripts(settings)
        names = NameLookup(settings)
        yield from names.check(ports.node)
        yield from check_waits(settings, names.addresses)
        known = ports.node.peer_addresses if ports.node and settings.service_dns_name else []
        others = [address for address in dict.fromkeys(names.addresses + known) if not _is_own(address, settings)]
        ready_list = ReadyListCheck(settings)
        yield from ready_list.check(names.addresses + known, ports.node)
        yield from peers.check_all(others, ports.node_id, ports.node, ready_list.hosts)
        if names.addresses and not others:
            yield ok("peers", "no other nodes found yet")
    if ports.node:
        yield from ports.node.failing_peers(checked=others)
    own = shared_values_in(ports.stats) if ports.node else shared_values(settings)
    yield from _check_causes(own, ports.node, peers.stats)


def _check_causes(
    own: Mapping[str, str], node: ExaminedNode | None, peers: Mapping[str, Mapping[str, str]]
) -> Iterator[Finding]:
    """Compares the `own` shared settings with the statistics of the `peers`, and checks the peers' CPU limits.
    Then yields the node's failed commands, which are blamed on the network only if none of these explains them."""
    own_stats = node.stats if node else {}
    for peer, stats in peers.items():
        yield from compare_settings(own, peer, shared_values_in(stats))
        yield from check_cpu(peer, stats)
    # Without a ready node, the count is that of the peers that have answered. None may have started yet.
    peer_count = node.peer_count if node and node.peer_count is not None else (len(peers) or None)
    waits = [] if peer_count is None else [*check_wait_numbers(own, peer_count)]
    yield from waits
    suspects = [finding.subject for finding in waits]
    if any(map(is_throttled, (own_stats, *peers.values()))):
        suspects.append("the CPU limit")
    advice = " and ".join(suspects) or "the peers and the network"
    yield from check_faults(own_stats)
    yield from check_refusals(own_stats, advice)
    yield from check_atomic_commands(own_stats, advice)


def _own_warnings(settings: Settings, ignored_input: IgnoredInput) -> Iterator[Finding]:
    """Yields the warnings that a node would have if it started in the doctor's place."""
    yield from (warning(*each) for each in find_setting_warnings(settings, os.environ))
    if too_low := MemoryLimit(settings).warning:
        yield warning("memory", too_low)
    yield from (warning("input", text) for text in ignored_input.recent())


def _is_own(address: Address, settings: Settings) -> bool:
    """Returns whether `address` is the peer address of the local node, rather than of another node."""
    # Several nodes on one machine can share a port, if each has a loopback address of its own.
    has_own_loopback = settings.my_pod_ip.startswith("127.")
    is_loopback = ipaddress.ip_address(address.host).is_loopback
    is_local = is_own_host(address.host, settings.my_pod_ip) or (is_loopback and not has_own_loopback)
    return is_local and address.port == settings.default_peer_port


def check_settings(settings: Settings) -> Finding:
    """Returns a line of the doctor's report that lists the names of the settings that the user has set.

    Values are left out: they may be secret.
    """
    names = [setting.name for setting in SETTINGS if setting.field in settings.explicit]
    given = f"{', '.join(names)} set, the others have defaults" if names else "all have defaults"
    return ok("settings", f"{given}; the cluster is {settings.cluster_name!r}")


def check_waits(settings: Settings, addresses: Sequence[Address]) -> Iterator[Finding]:
    """Yields a warning for each open port whose writes wait for all peers, in a cluster of more than `MAX_LINKS` pods.

    A node keeps only `MAX_LINKS` replication connections open, so such writes would have to reconnect. `addresses` are
    those that discovery lists. A pod may have one in each IP family.
    """
    pods = max(Counter(":" in address.host for address in addresses).values(), default=0)
    for protocol, wait in (("REDIS", settings.redis_wait), ("MEMCACHED", settings.memcached_wait)):
        if pods > MAX_LINKS and WaitSetting.parse(wait) is ALL and f"{protocol}_PORT" in settings.ports:
            yield warning(
                f"{protocol}_WAIT",
                f"each write waits for all {pods} pods, which is slow with more than {MAX_LINKS}: set a number such as "
                "2, if other pods may return an old value for a moment",
            )


def check_scripts(settings: Settings) -> Iterator[Finding]:
    """Yields whether the Redis port runs Lua scripts, if that port is open. REDIS_SCRIPTS=off gets no warning."""
    if "REDIS_PORT" not in settings.ports:
        return
    if refusal := settings.scripts_refusal:
        finding = warning if settings.redis_scripts else ok
        yield finding("scripts", f"{refusal}. Many Redis libraries need scripts for locks and rate limits")
    else:
        yield ok("scripts", "the Redis port runs Lua scripts")


def check_python(settings: Settings) -> Finding:
    """Reports the Python version, and checks that dnspython is installed if SERVICE_DNS_NAME needs it."""
    version = f"{platform.python_implementation()} {platform.python_version()}"
    if importlib.util.find_spec("dns"):
        return ok("Python", f"{version}, with dnspython")
    if settings.service_dns_name:
        return wrong("Python", f"{version}, without dnspython, which SERVICE_DNS_NAME needs: pip install dnspython")
    return ok("Python", f"{version}, without dnspython, which is needed only for SERVICE_DNS_NAME")


def check_own_address(settings: Settings) -> Finding:
    """Checks that MY_POD_IP, if it is set, is an address of this machine."""
    subject, address = "own address", settings.my_pod_ip
    if not address:
        return ok(subject, "MY_POD_IP is not set; the node learns its address when it first calls itself")
    if problem := bind_problem(address):
        return wrong(
            subject,
            f"MY_POD_IP={address} is not an address of this machine ({problem}): set it from status.podIP, or "
            "leave it out",
        )
    return ok(subject, f"{address} is an address of this machine (MY_POD_IP)")


def check_open_files(settings: Settings) -> Finding:
    """Checks that the limit on file descriptors can be raised high enough for MAX_CONNECTIONS."""
    needed = files_needed(settings)
    # A node raises its soft limit on file descriptors at startup, so check the limit after raising it.
    limit = raise_open_files_limit(needed)
    purpose = f"for {max_client_connections(settings)} clients, peers and other files"
    if limit >= needed:
        return ok("open files", f"enough {purpose}")
    advice = f"raise it to {needed} or more, or lower MAX_CONNECTIONS"
    return warning("open files", f"limit {limit} (ulimit -n), {purpose}: {advice}")


def check_threads(settings: Settings) -> Finding:
    """Checks that the system accepts THREAD_STACK_BYTES."""
    before = threading.stack_size()
    try:
        threading.stack_size(settings.thread_stack_bytes)
    except ValueError as error:
        problem = f"THREAD_STACK_BYTES={settings.thread_stack_bytes} is not allowed on this system ({error})"
        return wrong("threads", f"{problem}: use a multiple of 65536")
    threading.stack_size(before)
    return ok("threads", f"the system accepts stacks of {settings.thread_stack_bytes // 1024} KiB")
