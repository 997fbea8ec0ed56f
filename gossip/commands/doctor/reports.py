"""The doctor's checks of a running node's `/stats` and `/peers` reports: memory, rejected commands, acks and sync."""

from collections.abc import Iterator, Mapping
from typing import Any

from gossip.commands.doctor import Finding, ok, warning, wrong
from gossip.store.table import StoreLimits

_DIFFERS_SECONDS = 10.0
"""Seconds for which a peer's data may differ from the node's before the doctor warns. Brief differences are normal
during writes."""
_NEARLY_FULL = 0.9
"""Fraction of the store's capacity from which the doctor warns that the store is nearly full."""


def check_memory(stats: Mapping[str, int], max_store_bytes: int) -> Iterator[Finding]:
    """Yields a warning if the running node's store is close to its limit in bytes or in entries."""
    for name, limit in {"bytes": max_store_bytes, "entries": StoreLimits(max_store_bytes).entries}.items():
        used = stats[name] / limit
        if used >= _NEARLY_FULL:
            advice = f"delete keys, or raise MAX_STORE_BYTES ({max_store_bytes}) on all nodes"
            yield warning("store", f"the node here has reached {used:.0%} of its limit for {name}: {advice}")


def check_readiness(stats: Mapping[str, str]) -> Iterator[Finding]:
    """Yields an error or a warning for the doctor's report if the running node's `stats` say that it is not ready.

    It is an error if BOOTSTRAP_POLICY=strict keeps the node from starting without its peers' data.
    """
    if reason := stats.get("notReadyBecause"):
        finding = wrong if "BOOTSTRAP_POLICY" in reason else warning
        yield finding("readiness", f"the node here is not ready: {reason}")


def check_refusals(stats: Mapping[str, str]) -> Iterator[Finding]:
    """Yields warnings if a node's statistics show rejected commands, writes with too few acks, or unknown senders.

    Applications may not notice these failures. Nodes before 0.6.0 don't report these statistics.
    """
    if refused := stats.get("refusedCommands"):
        counts = (item.rpartition(":") for item in refused.split(","))
        commands = ", ".join(f"{command} ({count})" for command, _, count in counts)
        yield warning(
            "commands",
            f"the node here has refused commands since it started: {commands}. Client libraries may swallow the "
            "error, so a lock or a rate limit may not work: see docs/runbook.md#gossipcarcommandsrefused",
        )
    if (unacked := stats.get("nUnackedWrites", "0")) != "0":
        writes = "1 write" if unacked == "1" else f"{unacked} writes"
        yield warning(
            "acks",
            f"the node here has answered {writes} with too few acks since it started, so other pods may have returned "
            "old values: if the number grows while no pod starts or stops, check the peers and the network",
        )
    if (strangers := stats.get("nStrangerReqs", "0")) != "0":
        yield warning(
            "strangers",
            f"the node here has refused requests from addresses that discovery didn't list ({strangers}): that is "
            "normal while a pod starts; otherwise, look for `stranger refused` in the log",
        )


def check_agreement(report: dict[str, Any]) -> Finding:
    """Checks whether a node's peers have the same data as the node, given its `/peers` report.

    Ignores leaving peers.
    """
    subject, node = "sync", "the node here"
    peers = [peer for peer in report["peers"] if not peer["leaving"]]
    differing = [peer for peer in peers if not peer["agrees"] and peer["agreesSinceSecs"] > _DIFFERS_SECONDS]
    if not peers and report["notHeard"]:
        unheard = f"reaches none of the {len(report['notHeard'])} peers that it knows"
        return warning(subject, f"{node} {unheard}: see the lines about them below")
    if not peers:
        return ok(subject, f"{node} has no peers to sync with")
    if not differing:
        agreeing = sum(peer["agrees"] for peer in peers)
        others = "; the others differ for a moment, which is normal during writes" if agreeing < len(peers) else ""
        return ok(subject, f"{node} is in sync with {agreeing} of {len(peers)} peers{others}")
    seconds = max(peer["agreesSinceSecs"] for peer in differing)
    names = ", ".join(peer["address"] or peer["origin"] for peer in differing[:5])
    return warning(
        subject,
        f"{node} differs from {len(differing)} of {len(peers)} peers, for up to {seconds:,.0f} s ({names}): "
        "there are writes all the time, or the logs of these nodes say why",
    )
