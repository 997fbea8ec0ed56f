"""The machines, and the pod network between them."""

import math
from dataclasses import dataclass

from gossip.sync.wire.messages import PeerDead, PeerNoResponse, PeerTimedOut

LATENCY_SECONDS = 0.001
SMALL_BYTES = 600
"""The largest message that passes a wrong MTU. The maps are small, so this is less than a real packet holds."""


@dataclass(eq=False)
class Machine:
    """A machine, and the faults of its links to the other machines."""

    name: str
    is_paused: bool = False
    is_cut_off: bool = False
    cut_off_at: float = math.inf
    """When its current partition began, on the monotonic clock."""
    accepts_connections: bool = True
    clock_lead: float = 0
    """Seconds by which its wall clock is ahead."""
    reaches_dns: bool = True
    max_bytes: float = math.inf
    bytes_per_second: float = math.inf
    silent_until: float = -math.inf
    """When its latest pause or partition ended, on the monotonic clock; infinite while that lasts."""
    faulty_until: float = -math.inf
    """When its latest fault of any kind ended, likewise."""


class Network:
    """Carries requests between sidecars."""

    def __init__(self, timeline):
        self.machines = [Machine(name) for name in ("a", "b", "c")]
        self.pods = {}
        """By IP address: the pods of all applications."""
        self.on_request = lambda sender, receiver: None
        self._timeline = timeline

    def request(self, sender, address, size, timeout, answer):
        """Has the sidecar at `address` call `answer`, which returns (result, bytes). Blocks. Raises PeerFault."""
        pod = self.pods.get(address.host)
        if not pod or not _can_connect(sender.pod, pod):
            sender.sleep(timeout)
            raise PeerNoResponse(f"{address} is not reachable: timed out")
        if not (receiver := pod.sidecar):
            sender.sleep(2 * LATENCY_SECONDS)
            raise PeerDead(f"{address} is not reachable: connection refused")
        results, answered = [], sender.new_event()

        def serve():
            receiver.peer = sender
            result, result_size = answer(receiver)
            self.on_request(sender, receiver)
            results.append((result, self._timeline.age))
            self._deliver(receiver, sender, result_size, answered.set)

        self._deliver(sender, receiver, size, serve)
        if not answered.wait(timeout):
            raise PeerTimedOut(f"{address} sent no valid answer: timed out")
        sender.peer, (result, sender.peer_answered) = receiver, results[0]
        return result

    def _deliver(self, sender, receiver, size, on_arrival):
        seconds = _seconds(sender.pod.machine, receiver.pod.machine, size)
        if seconds < math.inf:
            self._timeline.call_later(seconds, on_arrival, receiver)


def _can_connect(caller, pod):
    if pod.machine.is_paused or (pod.closed_until == math.inf and pod is not caller):
        return False
    is_open = pod.machine.accepts_connections or pod.machine is caller.machine
    return is_open and _seconds(caller.machine, pod.machine, 0) < math.inf


def _seconds(here, there, size):
    """Returns how long a message takes from one machine to another; infinite if it is lost."""
    if here is there:
        return LATENCY_SECONDS
    if here.is_cut_off or there.is_cut_off or size > min(here.max_bytes, there.max_bytes):
        return math.inf
    return LATENCY_SECONDS + size / min(here.bytes_per_second, there.bytes_per_second)
