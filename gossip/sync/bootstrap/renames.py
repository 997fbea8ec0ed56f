"""Stalls a rollout that changes CLUSTER_NAME, because its new pods would start with an empty map.

A node of another cluster usually belongs to another application, and must delay nothing. It has this application's map
only if it is a *sibling*: another pod of this pod's Deployment or StatefulSet. The pods' names show that.

The guard is the last step before READY, because the join has then met each peer. So a Job's pod that has started empty
under the new name doesn't end the wait.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

from gossip.clock import MonotonicSeconds
from gossip.config.pod import workload_of
from gossip.config.settings import Settings
from gossip.parsing.address import Address
from gossip.sync.bootstrap.verdicts import ANSWER_SECONDS, STALL_TIMEOUT_SECONDS, STRICT
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.readiness import ForeignMap


@dataclass(frozen=True)
class _Wait:
    """The wait for one node of another cluster."""

    until: MonotonicSeconds
    """When the wait ends, unless that node shows a sibling's map again."""
    is_for_sibling: bool = False


_NOT_ASKED, _OVER = _Wait(math.inf), _Wait(-math.inf)


class RenameGuard:
    """Keeps a node unready while a sibling has a map under another name. Only the gossip thread calls `check`."""

    def __init__(
        self,
        settings: Settings,
        peers: Membership,
        ask: Callable[[Address], ForeignMap | None],
        now: Callable[[], MonotonicSeconds],
    ) -> None:
        """`ask` is `ask_foreign_map`, and may block."""
        self._cluster, self._pod = settings.cluster_name, settings.my_pod_name
        # Without a secret, no release has waited for another cluster, and installs may rely on that.
        is_on = settings.bootstrap_policy == "strict" and settings.peer_secret_file
        self._workload = workload_of(self._pod) if is_on else None
        self._peers = peers
        self._ask = ask
        self._now = now
        self._waits: dict[Address, _Wait] = {}
        self._last_sibling: Address | None = None

    def check(self) -> None:
        """Asks each node of another cluster whether it has a sibling's map, until it answers no. Blocks."""
        for address, wait in self._open_waits().items():
            found = self._ask(address)
            if found is None:  # the node may only be busy
                self._waits.setdefault(address, _Wait(self._now() + ANSWER_SECONDS))
            elif found.exists and self._is_of_sibling(found, wait):
                self._waits[address] = _Wait(self._now() + STALL_TIMEOUT_SECONDS, is_for_sibling=True)
                self._last_sibling = address
            else:
                self._waits[address] = _OVER

    def wait_reason(self) -> str | None:
        """Returns why this node must not turn ready; None if it may."""
        waits = self._open_waits()
        if siblings := sorted(address for address, wait in waits.items() if wait.is_for_sibling):
            return (
                f"this node's CLUSTER_NAME is {self._cluster!r}, but the peer at {siblings[0]} has the map of "
                f"{self._workload} under another name; restore the name, which `gossipcar stats` in that pod shows as "
                "`cluster`, or roll out once with BOOTSTRAP_POLICY=best-effort to start empty; until then, this node "
                f"waits {STRICT}"
            )
        return "this node is asking the nodes of another cluster whose map they have" if waits else None

    def sees_map(self) -> bool:
        """Returns whether this node waits for a sibling's map."""
        return any(wait.is_for_sibling for wait in self._open_waits().values())

    def shortfalls(self) -> dict[Address | None, str]:
        """Returns the peers whose map this node may lack if it turns ready now, each with the reason."""
        if self._has_sibling_in_cluster():
            return {}
        if self._last_sibling:
            return {self._last_sibling: f"the peer at {self._last_sibling} had the map under another CLUSTER_NAME"}
        silent = (address for address, wait in self._waits.copy().items() if wait is not _OVER)
        return {at: f"the peer at {at} has another CLUSTER_NAME, and did not say whose map it has" for at in silent}

    def _open_waits(self) -> dict[Address, _Wait]:
        if not self._workload or self._has_sibling_in_cluster():
            return {}
        foreign = (address for address in self._peers.known() if self._peers[address].is_of_other_cluster)
        waits = {address: self._waits.get(address, _NOT_ASKED) for address in foreign}
        return {address: wait for address, wait in waits.items() if self._now() < wait.until}

    def _is_of_sibling(self, found: ForeignMap, wait: _Wait) -> bool:
        if found.pod:
            return self._is_sibling(found.pod)
        # Release 0.10 names only its peers, and forgets those that have gone.
        return wait.is_for_sibling or self._workload in map(workload_of, found.peers)

    def _has_sibling_in_cluster(self) -> bool:
        """Returns whether a sibling has the map under this node's name, as when a rename is undone halfway."""
        return any(peer.sender.has_map and self._is_sibling(peer.sender.name) for peer in self._peers.stats.latest())

    def _is_sibling(self, pod: str) -> bool:
        # Outside Kubernetes, all nodes on a host such as `vm-1` have its name.
        return pod != self._pod and workload_of(pod) == self._workload
