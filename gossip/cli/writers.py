"""Says in which pod and when a value was written, for `get --json`."""

import time
from collections.abc import Mapping
from contextlib import suppress

from gossip.client import Client, Entry, GossipcarError


def pod_names(client: Client) -> dict[str, str]:
    """Returns the pod names that the node knows, by node ID.

    A failed request only leaves names out: a proxy may allow a client to read keys, but no reports.
    """
    nodes: list[Mapping[str, str]] = []
    with suppress(GossipcarError):
        nodes.append(client.stats())
    with suppress(GossipcarError):
        report = client.peers()
        nodes += [*report.get("peers", ()), *report.get("lastSeen", ())]
    return {node["origin"]: node["name"] for node in nodes if node.get("origin") and node.get("name")}


def describe_write(entry: Entry, names: Mapping[str, str]) -> dict[str, str | None]:
    """Returns the JSON fields with an entry's pod and time; None for what is unknown. `names` are from `pod_names`."""
    # Imported here, so that the other commands start quickly.
    from gossip.store.entries.entry import REVISED_SEED_TIME, SEED_TIME

    if entry.stamp in (SEED_TIME, REVISED_SEED_TIME):
        return {"writtenBy": "SEED_FILE", "writtenAt": None}
    seconds, millis = divmod(entry.stamp // 1000, 1000)
    written_at = time.strftime(f"%Y-%m-%dT%H:%M:%S.{millis:03}Z", time.gmtime(seconds))  # as in the log
    return {"writtenBy": names.get(entry.origin), "writtenAt": written_at}
