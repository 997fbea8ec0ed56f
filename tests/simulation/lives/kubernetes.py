"""A model of Kubernetes: a Deployment with its ReplicaSets, Jobs, the kubelet, two Services and a DNS cache."""

import math
from collections import Counter, deque
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from typing import NamedTuple

from tests.simulation.lives.network import Machine
from tests.simulation.lives.sidecar import Sidecar

GRACE_PERIOD_SECONDS = 30
UNREADY_AFTER_SECONDS = 60
"""How long Kubernetes keeps the pods of a silent machine in the ready list."""
LOOKUP_LAG_SECONDS = 2
"""A new node looks the ready list up more often than this."""
_SUFFIXES = "bcdfghjklmnpqrstvwxz"
"""The letters of a pod's random suffix."""


class Template(NamedTuple):
    revision: int
    cluster_name: str


@dataclass(eq=False)
class Pod:
    name: str
    template: Template | None
    """None for a pod of another application."""
    machine: Machine
    host: str
    sidecar: Sidecar | None = None
    restarts: int = 0
    is_ready: bool = False
    """Whether the sidecar has passed its startup probe, so that the application runs."""
    known_ready_from: float = math.inf
    """From when each new node has it in its ready list, despite the cache; infinite while it is not listed."""
    reported_at: float = 0
    """When its kubelet last reached the control plane."""
    is_job: bool = False
    deleted_at: float = math.inf
    exit_seconds: float = 0
    """The time from its sidecar's stop until the process has ended."""
    unlisted_at: float = math.inf
    """Since when DNS has dropped it although it runs, on the monotonic clock."""
    closed_until: float = -math.inf
    """When a policy stopped dropping the connections to it; infinite while that lasts."""

    @property
    def is_terminating(self):
        return self.deleted_at < math.inf


class CachedService:
    """The DNS name of a headless Service, behind a cache."""

    def __init__(self, timeline, cache_seconds, find_pods):
        self._timeline, self._cache_seconds, self._find_pods = timeline, cache_seconds, find_pods
        self._answer, self._expiry = [], -math.inf

    def look_up(self):
        """Returns the pods, and their TTL."""
        now = self._timeline.now
        if now >= self._expiry:
            self._answer, self._expiry = [*self._find_pods()], now + self._cache_seconds
        return self._answer, math.ceil(self._expiry - now)


class Deployment:
    """Keeps `replicas` pods of `template` running, with Kubernetes' default strategy."""

    def __init__(self, timeline, network, rng, settings, replicas, dns_seconds, note, on_start, on_exit):
        """`dns_seconds` is how long DNS caches an answer. `on_start` and `on_exit` get each sidecar."""
        self.replicas = replicas
        self.template = Template(1, settings.cluster_name)
        self.pods = []
        self.strangers = []
        """The pods of another application, which have got the address of a deleted pod."""
        self.stranger_chance = 0.1
        """The chance that a stranger gets the address of a deleted pod."""
        self.placements = deque()
        """The machines for the next pods. Further pods get a random one."""
        self._timeline, self._network, self._rng, self._settings = timeline, network, rng, settings
        self._note, self._on_start, self._on_exit = note, on_start, on_exit
        self._replica_sets = Counter()
        self._numbers = count(1)
        self.dns_seconds = dns_seconds
        self._peers_service = CachedService(timeline, dns_seconds, self._listed)
        self._ready_service = CachedService(timeline, dns_seconds, self._listed_as_ready)
        self.has_closed_port = False
        """Whether a policy drops the connections to all pods, also to future ones."""
        self._reconcile()

    @property
    def active_pods(self):
        return [pod for pod in self.pods if not (pod.is_terminating or pod.is_job)]

    @property
    def sidecars(self):
        return [pod.sidecar for pod in self.pods if pod.sidecar]

    @property
    def is_settled(self):
        """Whether the rollout has ended, and all pods are ready."""
        updated = [pod for pod in self.active_pods if pod.template == self.template and pod.is_ready]
        return len(updated) == len(self.pods) == self.replicas

    def delete(self, pod):
        """Stops the application, and then the sidecar."""
        if not pod.is_terminating:
            pod.deleted_at = self._timeline.now
            self._note(pod.name, "is deleted")
            self._on_machine(pod, self._rng.uniform(0, 2), partial(self._terminate, pod))
            self._on_machine(pod, GRACE_PERIOD_SECONDS, partial(self._remove, pod))

    def crash(self, pod):
        """Kills a pod's sidecar. The kubelet restarts it."""
        if pod.sidecar and not pod.machine.is_paused:
            self._note(pod.sidecar, "crashes")
            pod.sidecar.has_crashed = True
            self._kill(pod)
            self._on_machine(pod, self._rng.choice([1, 10]), partial(self._start_sidecar, pod))

    def run_job(self, seconds, is_closed):
        """Runs a pod that shares the map. If it `is_closed`, an ingress policy has forgotten it."""
        if pod := self._create(self.template):
            pod.is_job, pod.closed_until = True, math.inf if is_closed else pod.closed_until
            self._note(pod.name, "belongs to a Job" + (", and accepts no connections" if is_closed else ""))
            self._timeline.call_later(seconds, partial(self.delete, pod))

    def close_peer_port(self):
        self.has_closed_port = True
        for pod in self.pods:
            pod.closed_until = math.inf

    def _listed(self):
        return [pod for pod in self.pods if pod.unlisted_at == math.inf]

    def _listed_as_ready(self):
        return [pod for pod in self.pods if pod.known_ready_from < math.inf]

    def _report_status(self, pod):
        """Updates the ready list. A machine that is paused, or cut off from DNS, can't report its pods' status."""
        now, is_listed = self._timeline.now, pod.is_ready
        if pod.machine.is_paused or not pod.machine.reaches_dns:
            is_listed = pod.known_ready_from < math.inf and now < pod.reported_at + UNREADY_AFTER_SECONDS
        else:
            pod.reported_at = now
        known_from = min(pod.known_ready_from, now + self.dns_seconds + LOOKUP_LAG_SECONDS)
        pod.known_ready_from = known_from if is_listed and not pod.is_terminating else math.inf

    def _reconcile(self):
        self._timeline.call_later(1, self._reconcile)
        for pod in self.pods:
            if pod.sidecar and not (pod.is_ready or pod.machine.is_paused or pod.is_terminating):
                pod.is_ready = self._passes_probes(pod)
            self._report_status(pod)
        self._roll()
        for template, replicas in self._replica_sets.items():
            pods = [pod for pod in self.active_pods if pod.template == template]
            for _ in range(replicas - len(pods)):
                self._create(template)
            for pod in sorted(pods, key=lambda pod: not pod.is_ready)[replicas:]:
                self.delete(pod)

    def _passes_probes(self, pod):
        return pod.sidecar.readyz().status == 200

    def _roll(self):
        """Sizes the ReplicaSets as the Deployment controller does, with 25 % for `maxSurge` and `maxUnavailable`."""
        sets, new = self._replica_sets, self.template
        ready = Counter(pod.template for pod in self.active_pods if pod.is_ready)
        min_ready, max_pods = self.replicas - self.replicas // 4, self.replicas + math.ceil(self.replicas / 4)
        sets[new] = min(self.replicas, sets[new] + max(0, max_pods - sets.total()))
        excess = sets.total() - min_ready - max(0, sets[new] - ready[new])
        for keeps_ready_pods in (True, False):
            for old in sorted(sets.keys() - {new}):
                removed = max(0, min(excess, sets[old] - ready[old] * keeps_ready_pods))
                sets[old] -= removed
                excess -= removed

    def _create(self, template):
        machines = [machine for machine in self._network.machines if not machine.is_paused]
        if not machines:
            return None
        number = next(self._numbers)
        free = [host for host in (f"10.0.0.{each}" for each in range(1, 60)) if host not in self._network.pods]
        host = free[0] if self._rng.random() < 0.3 else self._rng.choice(free)  # the first was most likely in use
        machine = self.placements.popleft() if self.placements else self._rng.choice(machines)
        pod = Pod(f"pod {number}", template, machine, host)
        if self.has_closed_port:
            pod.closed_until = math.inf
        self.pods.append(pod)
        self._network.pods[host] = pod
        self._note(pod.name, f"is created on machine {pod.machine.name} at {host}, from revision {template.revision}")
        self._on_machine(pod, self._rng.choice([0.1, 1, 1, 8]) * self._rng.random(), partial(self._start_sidecar, pod))
        return pod

    def _start_sidecar(self, pod):
        if pod.is_terminating:
            return
        name = f"{pod.name}.{pod.restarts}" if pod.restarts else pod.name
        dns = {"peers": self._peers_service.look_up, "ready": self._ready_service.look_up}
        if not pod.template:
            dns = {"peers": lambda: ([pod], 30), "ready": lambda: ([], 30)}
        pod.restarts += 1
        pod.sidecar = Sidecar(pod, name, self._settings_of(pod), self._timeline, self._network, dns, self._rng)
        if pod.template:
            self._on_start(pod.sidecar)
        pod.sidecar.start()

    def _settings_of(self, pod):
        suffix = "".join(_SUFFIXES[int(digit)] for digit in pod.name.split()[-1].zfill(5))
        application = "shop" if pod.template else "blog"
        return replace(
            self._settings,
            cluster_name=pod.template.cluster_name if pod.template else application,
            my_pod_name=f"{application}-7d9f8c6b54-{suffix}",
            my_pod_ip=pod.host,
        )

    def _terminate(self, pod):
        pod.is_ready = False
        if pod.sidecar:
            self._note(pod.sidecar, "gets SIGTERM")
            pod.sidecar.terminate(on_exit=partial(self._remove, pod))
        else:
            self._remove(pod)

    def _remove(self, pod):
        if self._network.pods.get(pod.host) is not pod:
            return
        self._kill(pod)
        del self._network.pods[pod.host]
        (self.pods if pod.template else self.strangers).remove(pod)
        self._note(pod.name, "is gone")
        if pod.template and self._rng.random() < self.stranger_chance:
            self._create_stranger(pod)

    def _create_stranger(self, former):
        pod = Pod(f"stranger {next(self._numbers)}", None, former.machine, former.host)
        self.strangers.append(pod)
        self._network.pods[pod.host] = pod
        self._note(pod.name, f"of the application blog gets the address {pod.host}")
        self._start_sidecar(pod)
        self._on_machine(pod, 45, partial(self._remove, pod))

    def _kill(self, pod):
        if pod.sidecar:
            pod.sidecar.kill()
            if pod.template:
                self._on_exit(pod.sidecar)
        pod.sidecar, pod.is_ready = None, False

    def _on_machine(self, pod, seconds, act):
        """Has the pod's kubelet call `act`, once its machine runs."""
        self._timeline.call_later(seconds, lambda: self._on_machine(pod, 1, act) if pod.machine.is_paused else act())

    def close(self):
        for pod in self._network.pods.values():
            if pod.sidecar:
                pod.sidecar.kill()
