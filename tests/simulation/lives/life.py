"""The life of one Deployment: operations and faults, and then a time without faults."""

import logging
import math
import random
from datetime import timedelta
from functools import partial
from itertools import count
from textwrap import shorten
from unittest import mock

from gossip.observability.logs import Logfmt, faults_log
from tests.simulation.lives.application import Application
from tests.simulation.lives.checks import Checks, Violation
from tests.simulation.lives.deletes import Deletes
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.kubernetes import UNREADY_AFTER_SECONDS, Deployment, Template
from tests.simulation.lives.members import Members
from tests.simulation.lives.network import SMALL_BYTES, Network
from tests.simulation.lives.survival import Survival
from tests.simulation.lives.switches import Switches
from tests.simulation.lives.virtual_time import Timeline
from tests.support.outside import settings_with

MAX_SPEED = 50
"""Maximum speed-up of the wall clock while pods can sync, because they must do so often within a tombstone's life."""
START_SECONDS, CONVERGENCE_SECONDS = 120, 60
"""Keep the map: after the faults, each pod is ready, and then all have one map, within these times."""


class Life(logging.Handler):
    """One run, and the events that it can have. A subclass chooses them. It is also the handler of the nodes' logs."""

    def __init__(self, seed, rng, choices):
        """`rng` comes from `seed`, and `choices` are the pods' settings."""
        super().__init__(logging.INFO)
        self.history = []
        self.excuses = set()
        """Each `Excuse` that a check has used."""
        self._rng = rng
        random.seed(seed)  # for the jitter of DNS lookups
        self._settings = settings = settings_with(
            **choices, cluster_name="shop", service_dns_name="peers", peer_secret_file="secret"
        )
        self.timeline = timeline = Timeline()
        self.network = network = Network(timeline)
        self.checks = checks = Checks(timeline, network, settings, self._excuse, self._on_risk)
        self._survival = survival = Survival(timeline, self._excuse)
        self._deletes = deletes = Deletes(timeline, settings, self._excuse)
        self.application = Application(rng, checks, survival, deletes, self._note, settings.tombstone_ttl)
        self.members = Members(timeline, rng, checks, self._excuse)
        self.switches = Switches(survival, self._excuse)
        timeline.after_step, network.on_request = checks.after_step, checks.on_request
        self._revisions = count(2)
        self._is_recovering = False
        self._logged_faults = set()
        """The history has each fault of a sidecar once between two events."""
        self._note("life", f"{seed} begins: " + " ".join(f"{name}={value}" for name, value in choices.items()))

    def _install(self, replicas, dns_seconds):
        self._note("operator", f"installs {replicas} replicas; DNS caches for {dns_seconds} s")
        arguments = self.timeline, self.network, self._rng, self._settings, replicas, dns_seconds
        self.deployment = Deployment(*arguments, self._note, self._watch, self._on_exit)

    def run(self):
        """Returns the `Violation` that ended the life; None if all checks held."""
        log = logging.getLogger("gossipcar")
        before = log.handlers, log.level, log.propagate
        log.handlers, log.propagate = [self], False
        log.setLevel(logging.INFO)
        try:
            with mock.patch("time.monotonic", self.timeline.monotonic):  # for the executor and its waits
                self._live()
            self._note("life", "ends: all pods are ready with one map, and each check has held")
        except Violation as violation:
            self._note("FAILED", str(violation))
            return violation
        finally:
            self.timeline.running = None
            self.deployment.close()
            log.handlers, log.propagate = before[0], before[2]
            log.setLevel(before[1])
        return None

    def _live(self):
        """Runs the events, and ends with `recover`."""
        raise NotImplementedError

    def _on_risk(self, step, *sidecars):
        """Gets each verdict, copy or handover with its sidecars."""

    def recover(self):
        self._is_recovering = True
        self.heal()
        self._check_recovery()
        self._is_recovering = False

    # The history

    def _note(self, subject, text):
        age = timedelta(seconds=self.timeline.age)
        clock = f"day {age.days} {age.seconds // 3600:02}:{age.seconds // 60 % 60:02}:{age.total_seconds() % 60:06.3f}"
        self.history.append(f"{clock}  {subject} {text}")

    def _excuse(self, excuse):
        if excuse not in self.excuses:
            self.excuses.add(excuse)
            self._note("life", f"needs the excuse {excuse.name}")

    def emit(self, record):
        sidecar = self.timeline.running
        if not (sidecar and sidecar.pod.template):
            return
        if record.msg != "new peer" and (sidecar, record.msg) not in self._logged_faults:
            if record.name == faults_log.name:
                self._logged_faults.add((sidecar, record.msg))
            fields = [*Logfmt().fields(record).items()][4:]
            self._note(
                sidecar,
                f"logs: {record.msg}" + "".join(f"; {name}: {shorten(str(value), 120)}" for name, value in fields),
            )
        if record.levelno >= logging.ERROR:
            raise Violation("error", f"{sidecar} has logged an error")
        if record.msg == "handed over":
            self.checks.on_handed_over(sidecar, record.peer)
        elif record.msg == "comparing its map with its peers'":
            self.checks.on_verdict(sidecar)

    # The applications

    def _watch(self, sidecar):
        self.checks.watch(sidecar)
        self._survival.watch(sidecar)
        self._deletes.watch(sidecar)
        self.members.watch(sidecar)
        self._note(sidecar, f"starts as a node of {sidecar.settings.cluster_name}")
        sidecar.new_thread("application", partial(self.application.run, sidecar)).start()

    def _on_exit(self, sidecar):
        self._survival.on_exit(sidecar)
        self._deletes.on_exit(sidecar)
        self.members.on_exit(sidecar)

    # Operations

    def scale(self, replicas):
        self.deployment.replicas = replicas
        self._note("operator", f"scales to {replicas}")

    def roll_out(self):
        self._apply(Template(next(self._revisions), self.deployment.template.cluster_name))

    def rename(self):
        revision = next(self._revisions)
        self._apply(Template(revision, f"shop{revision}"))

    def _apply(self, template):
        self.deployment.template = template
        self._note("operator", f"rolls out revision {template.revision}, with CLUSTER_NAME={template.cluster_name}")

    def drain(self, pod):
        self._note("operator", f"drains {pod.name}")
        self.deployment.delete(pod)

    # Faults

    def _begin_fault(self, machine, fault):
        self._note(f"machine {machine.name}", fault)
        machine.faulty_until = math.inf

    def cut_off(self, machine, reaches_dns=True):
        self._begin_fault(machine, "is cut off from the others" + ("" if reaches_dns else ", and from DNS"))
        machine.is_cut_off, machine.reaches_dns, machine.silent_until = True, reaches_dns, math.inf
        machine.cut_off_at = min(machine.cut_off_at, self.timeline.now)

    def drop_from_dns(self, pod):
        """As if Kubernetes had given up a pod on a lost machine. The end of all faults lists the pod again."""
        self._note(pod.name, "is dropped from DNS, and goes on running")
        pod.unlisted_at = min(pod.unlisted_at, self.timeline.now)

    def close_one_way(self, machine):
        self._begin_fault(machine, "accepts no connections from the others")
        machine.accepts_connections, machine.silent_until = False, math.inf

    def close_peer_port(self):
        self._note("operator", "applies a policy that drops the connections to the peer port")
        self.deployment.close_peer_port()

    def cut_all_power(self):
        """One machine returns. A pod there must start within a minute after DNS has dropped the other pods."""
        self.heal()
        self._note("all machines", "lose power")
        for pod in self.deployment.pods:
            self.deployment.crash(pod)
        returning, *others = self._rng.sample(self.network.machines, 3)
        for machine in others:
            machine.faulty_until = math.inf
            self._freeze(machine)
        self._note(f"machine {returning.name}", "returns")
        deadline = self.timeline.now + UNREADY_AFTER_SECONDS + self.deployment.dns_seconds + 60
        while pods := [pod for pod in self.deployment.active_pods if pod.machine is returning]:
            if any(pod.is_ready for pod in pods):
                return
            if self.timeline.now > deadline:
                raise Violation("no recovery", f"no pod starts on machine {returning.name}")
            self.timeline.run(1)

    def move_clock(self, machine, lead):
        self._begin_fault(machine, f"has its clock moved by {lead} s")
        machine.clock_lead, self.members.had_wrong_clock = lead, True

    def correct_clock(self, machine):
        machine.clock_lead = 0
        self._note(f"machine {machine.name}", "has the right time again")

    def slow_down(self, machine, bytes_per_second):
        self._begin_fault(machine, f"passes only {bytes_per_second} bytes a second")
        machine.bytes_per_second = bytes_per_second

    def lower_mtu(self, machine):
        self._begin_fault(machine, "passes only small messages")
        machine.max_bytes = SMALL_BYTES

    def pause(self, machine):
        self._begin_fault(machine, "is paused")
        self._freeze(machine)

    def pause_all(self, seconds):
        self._note("all machines", f"are paused for {seconds:.0f} s")
        for machine in self.network.machines:
            self._freeze(machine)
        self.pass_time(seconds, is_syncing=False)
        for machine in self.network.machines:
            self._thaw(machine)

    def _freeze(self, machine):
        machine.is_paused, machine.silent_until = True, math.inf
        for sidecar in self._sidecars_on(machine):
            sidecar.pause()

    def _thaw(self, machine):
        if machine.is_paused:
            machine.is_paused = False
            for sidecar in self._sidecars_on(machine):
                sidecar.resume()
        machine.faulty_until = max(machine.faulty_until, self.timeline.now)
        if machine.accepts_connections and not machine.is_cut_off:
            machine.silent_until = min(machine.silent_until, self.timeline.now)

    def _sidecars_on(self, machine):
        return [pod.sidecar for pod in self.network.pods.values() if pod.machine is machine and pod.sidecar]

    def repair(self, machine):
        self._note(f"machine {machine.name}", "is without faults")
        self._end_faults(machine)

    def heal(self):
        self._note("all machines", "are without faults")
        for machine in self.network.machines:
            self._end_faults(machine)
        self.deployment.has_closed_port = False
        for pod in self.deployment.pods:
            pod.closed_until, pod.unlisted_at = min(pod.closed_until, self.timeline.now), math.inf

    def _end_faults(self, machine):
        machine.is_cut_off, machine.accepts_connections, machine.reaches_dns = False, True, True
        machine.max_bytes = machine.bytes_per_second = machine.cut_off_at = math.inf
        self._thaw(machine)
        machine.faulty_until = self.timeline.now

    # Time

    def pass_time(self, seconds, is_syncing=True):
        """Lets the wall clock run on, in at least 10 s of the monotonic clock. It is slower while pods can sync."""
        max_speed = MAX_SPEED * min(1, self._settings.tombstone_ttl / 300) if is_syncing else math.inf
        self.timeline.speed = max(1, min(max_speed, seconds / 10))
        self.timeline.run(seconds / self.timeline.speed)
        self.timeline.speed = 1

    # 5. After the faults end, all pods are ready with one map.

    def _check_recovery(self):
        timeline, deployment, unready_since = self.timeline, self.deployment, {}
        timeline.run(1)  # for the deaths that are due
        deadline = timeline.now + deployment.replicas * START_SECONDS + START_SECONDS
        while not deployment.is_settled or not all(sidecar.bootstrap.is_ready for sidecar in deployment.sidecars):
            if timeline.now > deadline:
                raise Violation("no recovery", "the rollout doesn't end")
            self._undo_rename()
            timeline.run(1)
            unready = (sidecar for sidecar in deployment.sidecars if not sidecar.bootstrap.is_ready)
            unready_since = {sidecar: unready_since.get(sidecar, timeline.now) for sidecar in unready}
            for sidecar, since in unready_since.items():
                if timeline.now - since > START_SECONDS:
                    if self._has_incomplete_maps_under_two_names():
                        self._excuse(Excuse.STALL_UNDER_TWO_NAMES)
                        return
                    raise Violation("no recovery", f"{sidecar} stays unready: {sidecar.bootstrap.not_ready_reason}")
        for _ in range(CONVERGENCE_SECONDS * 2):
            timeline.run(0.5)
            states = {(sidecar.bootstrap.is_ready, sidecar.store.fingerprint()) for sidecar in deployment.sidecars}
            if states == {(True, deployment.sidecars[0].store.fingerprint())}:
                self._survival.check_reads()
                self._deletes.check_reads()
                self.members.check_reads()
                return
        raise Violation("no recovery", "the pods' maps differ")

    def _undo_rename(self):
        """Goes back to the name of the oldest pod with the map, as the log of a stalled rollout advises."""
        ready = (pod for pod in self.deployment.active_pods if pod.is_ready)
        oldest = min(ready, key=lambda pod: bool(pod.sidecar.bootstrap.incomplete_reason), default=None)
        if oldest and oldest.template.cluster_name != self.deployment.template.cluster_name:
            self._apply(oldest.template)

    def _has_incomplete_maps_under_two_names(self):
        sidecars = (sidecar for sidecar in self.deployment.sidecars if sidecar.bootstrap.incomplete_reason)
        return len({sidecar.settings.cluster_name for sidecar in sidecars}) > 1
