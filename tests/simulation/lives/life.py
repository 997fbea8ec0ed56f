"""The life of one Deployment: random operations and faults, and then a time without faults."""

import logging
import math
import random
from datetime import timedelta
from functools import partial
from itertools import count
from textwrap import shorten

from gossip.observability.logs import Logfmt, faults_log
from gossip.sync.histories import GRACE_SECONDS
from tests.simulation.lives.application import Application
from tests.simulation.lives.checks import Checks, Violation
from tests.simulation.lives.deletes import Deletes
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.kubernetes import UNREADY_AFTER_SECONDS, Deployment, Template
from tests.simulation.lives.network import SMALL_BYTES, Network
from tests.simulation.lives.survival import Survival
from tests.simulation.lives.virtual_time import Timeline
from tests.support.outside import settings_with

EVENTS = 8
DEATH_CHANCES = {"verdict": 0.4, "copy": 0.04, "handover": 0.06}
"""By step: the chance for each of its pods that it crashes or is deleted just after it."""
CROWD_SECONDS = 200
"""The TTL of a crowd's sessions."""
MAX_SPEED = 50
"""Maximum speed-up of the wall clock while pods can sync, because they must do so often within a tombstone's life."""
START_SECONDS, CONVERGENCE_SECONDS = 120, 60
"""Keep the map: after the faults, each pod is ready, and then all have one map, within these times."""


class Life(logging.Handler):
    """One run. It is also the handler of the nodes' logs."""

    def __init__(self, seed, users_roam=True):
        super().__init__(logging.INFO)
        self.history = []
        self.excuses = set()
        """Each `Excuse` that a check has used."""
        self._rng = rng = random.Random(seed)
        random.seed(seed)  # for the jitter of DNS lookups
        choices = {
            "BOOTSTRAP_POLICY": rng.choice(["strict", "strict", "best-effort"]),
            "WAIT_FOR_SUCCESSOR": rng.choice(["on", "on", "off"]),
            "TOMBSTONE_TTL": rng.choice(["10", "600", "86400", "86400"]),
            "MAX_STORE_BYTES": rng.choice(["64000", "64Mi"]),  # a small map drops tombstones early, above 62
        }
        self._has_long_faults = seed % 2 == 1
        """Whether faults outlast tombstones among several pods. By chance alone, few lives would have that."""
        if self._has_long_faults:
            choices["TOMBSTONE_TTL"] = rng.choice(["10", "600"])
        self._has_crowds = seed % 10 == 7
        if self._has_crowds:
            choices |= {"TOMBSTONE_TTL": rng.choice(["600", "86400"]), "MAX_STORE_BYTES": "64000"}
        if seed % 3 == 2:
            choices |= {"BOOTSTRAP_POLICY": "strict", "READY_DNS_NAME": "ready"}
        self._settings = settings = settings_with(
            **choices, cluster_name="shop", service_dns_name="peers", peer_secret_file="secret"
        )
        self._timeline = timeline = Timeline()
        self._network = network = Network(timeline)
        self._checks = checks = Checks(timeline, network, settings, self._excuse, self._maybe_kill)
        self._survival = survival = Survival(timeline, self._excuse)
        self._deletes = deletes = Deletes(timeline, settings, self._excuse)
        session_seconds = settings.tombstone_ttl * rng.choice([0.7, 1, 5])
        self._application = Application(
            rng,
            checks,
            survival,
            deletes,
            network.machines,
            self._note,
            session_seconds,
            self._has_long_faults,
            users_roam,
        )
        timeline.after_step, network.on_request = checks.after_step, checks.on_request
        self._revisions = count(2)
        self._is_recovering = False
        self._logged_faults = set()
        """The history has each fault of a sidecar once between two events."""
        replicas, dns_seconds = rng.choice([1, 1, 1, 2, 2, 3, 4]), rng.choice([1, 5, 5, 30])
        self._dns_seconds = dns_seconds
        if self._has_long_faults:
            replicas = rng.choice([2, replicas + 2])
        described = " ".join(f"{name}={value}" for name, value in choices.items())
        self._note("life", f"{seed} begins: replicas={replicas} {described}; DNS caches for {dns_seconds} s")
        self._deployment = Deployment(
            timeline, network, rng, settings, replicas, dns_seconds, self._note, self._watch, self._on_exit
        )

    def run(self):
        """Returns the `Violation` that ended the life; None if all checks held."""
        log = logging.getLogger("gossipcar")
        before = log.handlers, log.level, log.propagate
        log.handlers, log.propagate = [self], False
        log.setLevel(logging.INFO)
        try:
            self._live()
            self._note("life", "ends: all pods are ready with one map, and each check has held")
        except Violation as violation:
            self._note("FAILED", str(violation))
            return violation
        finally:
            self._timeline.running = None
            self._deployment.close()
            log.handlers, log.propagate = before[0], before[2]
            log.setLevel(before[1])
        return None

    def _live(self):
        weights = {
            self._scale: 5,
            self._roll_out: 3,
            self._drain: 3,
            self._delete_all_pods: 1,
            self._crash: 1,
            self._rename: 1,
            self._cut_off: 3,
            self._close_one_way: 1,
            self._set_clock: 1,
            self._run_job: 2,
            self._slow_down: 1,
            self._lower_mtu: 2,
            self._pause: 2,
            self._pause_all: 1,
            self._heal: 3,
            self._delete_many_keys: 1,
            self._be_quiet: 6,
        }
        if self._settings.ready_dns_name:
            weights |= {self._close_peer_port: 3, self._cut_all_power: 1}
        if self._has_crowds:
            weights |= {self._log_crowd_in: 4, self._cut_off_idle_pod: 8}
        self._timeline.run(self._rng.choice([2, 12]))
        for event in self._rng.choices([*weights], [*weights.values()], k=EVENTS):
            self._logged_faults.clear()
            self._application.uses_tokens = self._rng.random() < 0.7
            event()
            if self._has_long_faults and event in (self._cut_off, self._close_one_way, self._lower_mtu, self._pause):
                self._be_quiet()
                if self._rng.random() < 0.5:
                    self._heal()
            self._timeline.run(self._rng.choice([1, 3, 10, 10, 30, 100]) * self._rng.random())
        self._recover()

    def _recover(self):
        self._is_recovering = True
        self._heal()
        self._check_recovery()
        self._is_recovering = False

    # The history

    def _note(self, subject, text):
        age = timedelta(seconds=self._timeline.age)
        clock = f"day {age.days} {age.seconds // 3600:02}:{age.seconds // 60 % 60:02}:{age.total_seconds() % 60:06.3f}"
        self.history.append(f"{clock}  {subject} {text}")

    def _excuse(self, excuse):
        if excuse not in self.excuses:
            self.excuses.add(excuse)
            self._note("life", f"needs the excuse {excuse.name}")

    def emit(self, record):
        sidecar = self._timeline.running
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
            self._checks.on_handed_over(sidecar, record.peer)
        elif record.msg == "comparing its map with its peers'":
            self._checks.on_verdict(sidecar)

    # The applications

    def _watch(self, sidecar):
        self._checks.watch(sidecar)
        self._survival.watch(sidecar)
        self._deletes.watch(sidecar)
        self._note(sidecar, f"starts as a node of {sidecar.settings.cluster_name}")
        sidecar.new_thread("application", partial(self._application.run, sidecar)).start()

    def _on_exit(self, sidecar):
        self._survival.on_exit(sidecar)
        self._deletes.on_exit(sidecar)

    def _delete_many_keys(self):
        for sidecar in self._deployment.sidecars[:1]:
            self._timeline.call_later(0, partial(self._application.delete_many_keys, sidecar), sidecar)

    def _log_crowd_in(self):
        """Leaves sessions that expire during the next events."""
        for pod in self._at_most_one_pod():
            if pod.is_ready and pod.sidecar.bootstrap.reads.is_open and not pod.machine.is_paused:
                self._note(pod.sidecar, "logs a crowd in")
                self._application.log_crowd_in(pod.sidecar, self._rng.choice([10, CROWD_SECONDS]))

    def _run_job(self):
        """Runs a Job beside busy pods, for longer than the two grace periods after which its syncs count."""
        self._deployment.run_job(seconds=self._rng.choice([5, 40]), is_closed=self._rng.random() < 0.5)
        self._application.is_busy = True
        self._timeline.run(10)
        self._pass_time(min(200, 2 * self._settings.tombstone_ttl), self._max_speed)
        self._application.is_busy = False

    # Operations

    def _scale(self):
        self._deployment.replicas = self._rng.choice([1, 1, 1, 2, 2, 3, 3, 4, 5, 6])
        self._note("operator", f"scales to {self._deployment.replicas}")

    def _roll_out(self):
        self._apply(Template(next(self._revisions), self._deployment.template.cluster_name))

    def _rename(self):
        revision = next(self._revisions)
        self._apply(Template(revision, f"shop{revision}"))

    def _apply(self, template):
        self._deployment.template = template
        self._note("operator", f"rolls out revision {template.revision}, with CLUSTER_NAME={template.cluster_name}")

    def _drain(self):
        for pod in self._at_most_one_pod():
            self._note("operator", f"drains {pod.name}")
            self._deployment.delete(pod)

    def _delete_all_pods(self):
        self._note("operator", "deletes all pods")
        for pod in self._deployment.active_pods:
            self._deployment.delete(pod)

    def _crash(self):
        for pod in self._at_most_one_pod():
            self._deployment.crash(pod)

    def _maybe_kill(self, step, *sidecars):
        """May end the pods that have just taken a step, because the map is then most at risk."""
        for sidecar in sidecars:
            if not self._is_recovering and self._rng.random() < DEATH_CHANCES[step]:
                end = self._rng.choice([self._deployment.crash, self._deployment.delete])
                self._timeline.call_later(
                    self._rng.choice([0, 0.01, 1]) * self._rng.random(), partial(end, sidecar.pod)
                )

    def _at_most_one_pod(self):
        pods = self._deployment.active_pods
        return self._rng.sample(pods, min(1, len(pods)))

    # Faults

    def _some_machine(self, fault):
        machine = self._rng.choice([pod.machine for pod in self._at_most_one_pod()] or self._network.machines)
        self._note(f"machine {machine.name}", fault)
        machine.faulty_until = math.inf
        return machine

    def _cut_off(self):
        reaches_dns = self._rng.random() < 0.7
        machine = self._some_machine("is cut off from the others" + ("" if reaches_dns else ", and from DNS"))
        machine.is_cut_off, machine.reaches_dns, machine.silent_until = True, reaches_dns, math.inf
        machine.cut_off_at = min(machine.cut_off_at, self._timeline.now)

    def _cut_off_idle_pod(self):
        """A crowd's sessions expire at one of two pods, while the other renews them."""
        application, deployment = self._application, self._deployment
        deployment.replicas = 2
        self._note("operator", "scales to 2")
        self._recover()
        self._pass_time(2 * GRACE_SECONDS, self._max_speed)
        if not deployment.is_settled or deployment.pods[0].machine is deployment.pods[1].machine:
            return
        serving, idle = self._rng.sample(deployment.pods, 2)
        self._note(serving.sidecar, f"logs a crowd in, and gets the users of {idle.sidecar}")
        crowd, application.idle_pod = application.log_crowd_in(serving.sidecar, CROWD_SECONDS), idle
        self._timeline.run(5)
        self._note(f"machine {idle.machine.name}", "is cut off from the others")
        idle.machine.is_cut_off, idle.machine.silent_until, idle.machine.faulty_until = True, math.inf, math.inf
        for _ in range(self._rng.choice([4, 8])):
            application.renew(serving.sidecar, crowd, CROWD_SECONDS)
            self._pass_time(CROWD_SECONDS * 0.7, self._max_speed)
        application.idle_pod = None
        self._recover()

    def _close_one_way(self):
        machine = self._some_machine("accepts no connections from the others")
        machine.accepts_connections, machine.silent_until = False, math.inf

    def _close_peer_port(self):
        self._note("operator", "applies a policy that drops the connections to the peer port")
        self._deployment.close_peer_port()
        self._rng.choice([self._roll_out, self._scale, self._drain])()
        self._timeline.run(self._rng.choice([20, 60]))

    def _cut_all_power(self):
        """One machine returns. A pod there must start within a minute after DNS has dropped the other pods."""
        self._heal()
        self._note("all machines", "lose power")
        for pod in self._deployment.pods:
            self._deployment.crash(pod)
        returning, *others = self._rng.sample(self._network.machines, 3)
        for machine in others:
            machine.faulty_until = math.inf
            self._freeze(machine)
        self._note(f"machine {returning.name}", "returns")
        deadline = self._timeline.now + UNREADY_AFTER_SECONDS + self._dns_seconds + 60
        while pods := [pod for pod in self._deployment.active_pods if pod.machine is returning]:
            if any(pod.is_ready for pod in pods):
                return
            if self._timeline.now > deadline:
                raise Violation("no recovery", f"no pod starts on machine {returning.name}")
            self._timeline.run(1)

    def _set_clock(self):
        lead = self._rng.choice([-7200, 7200, 2 * 86400, 2 * 86400])
        machine = self._some_machine(f"has its clock moved by {lead} s")
        machine.clock_lead = lead
        self._pass_time(min(self._rng.choice([3, 300, 300]), 2 * self._settings.tombstone_ttl), self._max_speed)
        machine.clock_lead = 0
        self._note(f"machine {machine.name}", "has the right time again")

    def _slow_down(self):
        # A message's size decides its delay here, so a change of the wire format changes the lives with a slow link.
        rate = self._rng.choice([1650, 3300])
        self._some_machine(f"passes only {rate} bytes a second").bytes_per_second = rate

    def _lower_mtu(self):
        self._some_machine("passes only small messages").max_bytes = SMALL_BYTES

    def _pause(self):
        self._freeze(self._some_machine("is paused"))

    def _pause_all(self):
        seconds = self._long_time()
        self._note("all machines", f"are paused for {seconds:.0f} s")
        for machine in self._network.machines:
            self._freeze(machine)
        self._pass_time(seconds, math.inf)
        for machine in self._network.machines:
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
        machine.faulty_until = max(machine.faulty_until, self._timeline.now)
        if machine.accepts_connections and not machine.is_cut_off:
            machine.silent_until = min(machine.silent_until, self._timeline.now)

    def _sidecars_on(self, machine):
        return [pod.sidecar for pod in self._network.pods.values() if pod.machine is machine and pod.sidecar]

    def _heal(self):
        self._note("all machines", "are without faults")
        for machine in self._network.machines:
            machine.is_cut_off, machine.accepts_connections, machine.reaches_dns = False, True, True
            machine.max_bytes = machine.bytes_per_second = machine.cut_off_at = math.inf
            self._thaw(machine)
            machine.faulty_until = self._timeline.now
        self._deployment.has_closed_port = False
        for pod in self._deployment.pods:
            pod.closed_until = min(pod.closed_until, self._timeline.now)

    # Time

    @property
    def _max_speed(self):
        return MAX_SPEED * min(1, self._settings.tombstone_ttl / 300)

    def _be_quiet(self):
        seconds, deployment = self._long_time(), self._deployment
        if deployment.replicas == 1 and deployment.is_settled:
            max_speed = math.inf
        else:
            max_speed = self._max_speed
            if self._rng.random() < 0.98:  # a day of rounds takes seconds to simulate
                seconds = min(seconds, 1000)
        self._note("life", f"is quiet for {seconds:.0f} s")
        self._pass_time(seconds, max_speed)

    def _long_time(self):
        return self._settings.tombstone_ttl * self._rng.choice([0.4, 1, 1.5, 3]) * self._rng.uniform(0.8, 1.2)

    def _pass_time(self, seconds, max_speed):
        """Lets the wall clock run on, in at least 10 s of the monotonic clock."""
        self._timeline.speed = max(1, min(max_speed, seconds / 10))
        self._timeline.run(seconds / self._timeline.speed)
        self._timeline.speed = 1

    # 5. After the faults end, all pods are ready with one map.

    def _check_recovery(self):
        timeline, deployment, unready_since = self._timeline, self._deployment, {}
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
                return
        raise Violation("no recovery", "the pods' maps differ")

    def _undo_rename(self):
        """Goes back to the name of the oldest pod with the map, as the log of a stalled rollout advises."""
        ready = (pod for pod in self._deployment.active_pods if pod.is_ready)
        oldest = min(ready, key=lambda pod: bool(pod.sidecar.bootstrap.incomplete_reason), default=None)
        if oldest and oldest.template.cluster_name != self._deployment.template.cluster_name:
            self._apply(oldest.template)

    def _has_incomplete_maps_under_two_names(self):
        sidecars = (sidecar for sidecar in self._deployment.sidecars if sidecar.bootstrap.incomplete_reason)
        return len({sidecar.settings.cluster_name for sidecar in sidecars}) > 1
