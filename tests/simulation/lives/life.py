"""The life of one Deployment: random operations and faults, and then a time without faults."""

import logging
import math
import random
from datetime import timedelta
from functools import partial
from itertools import count
from textwrap import shorten

from gossip.observability.logs import Logfmt, faults_log
from tests.simulation.lives.checks import Checks, Violation
from tests.simulation.lives.kubernetes import Deployment, Template
from tests.simulation.lives.network import SMALL_BYTES, Network
from tests.simulation.lives.virtual_time import Timeline
from tests.support.outside import settings_with

EVENTS = 8
FOUNDING_KEYS = 30
WRITE_SECONDS = 3
"""Mean time between two writes of an application, each with a delete."""
MAX_SPEED = 50
"""Maximum speed-up of the wall clock while pods can sync, because they must do so often within a tombstone's life."""
START_SECONDS, CONVERGENCE_SECONDS = 120, 60
"""Keep the map: after the faults, each pod is ready, and then all have one map, within these times."""


class Life(logging.Handler):
    """One run. It is also the handler of the nodes' logs."""

    def __init__(self, seed):
        super().__init__(logging.INFO)
        self.history = []
        self._rng = rng = random.Random(seed)
        random.seed(seed)  # for the jitter of DNS lookups
        choices = {
            "BOOTSTRAP_POLICY": rng.choice(["strict", "strict", "best-effort"]),
            "WAIT_FOR_SUCCESSOR": rng.choice(["on", "on", "off"]),
            "TOMBSTONE_TTL": rng.choice(["10", "600", "86400", "86400"]),
            "MAX_STORE_BYTES": rng.choice(["64000", "64Mi"]),  # a small map drops tombstones early, above 62
        }
        self._has_long_faults = seed % 4 == 1
        """Whether faults outlast tombstones among several pods. By chance alone, few lives would have that."""
        if self._has_long_faults:
            choices["TOMBSTONE_TTL"] = rng.choice(["10", "600"])
        self._settings = settings = settings_with(
            **choices, cluster_name="shop", service_dns_name="peers", peer_secret_file="secret"
        )
        self._timeline = timeline = Timeline()
        self._network = network = Network(timeline)
        self._checks = checks = Checks(timeline, network, settings)
        timeline.after_step, network.on_request = checks.after_step, checks.on_request
        self._key_numbers, self._revisions = count(1), count(2)
        self._logged_faults = set()
        """The history has each fault of a sidecar once between two events."""
        replicas, dns_seconds = rng.choice([1, 1, 1, 2, 2, 3, 4]), rng.choice([1, 5, 5, 30])
        replicas += 2 * self._has_long_faults
        described = " ".join(f"{name}={value}" for name, value in choices.items())
        self._note("life", f"{seed} begins: replicas={replicas} {described}; DNS caches for {dns_seconds} s")
        self._deployment = Deployment(timeline, network, rng, settings, replicas, dns_seconds, self._note, self._watch)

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
            self._slow_down: 1,
            self._lower_mtu: 2,
            self._pause: 1,
            self._pause_all: 1,
            self._heal: 3,
            self._delete_many_keys: 1,
            self._be_quiet: 6,
        }
        self._timeline.run(self._rng.choice([2, 12]))
        for event in self._rng.choices([*weights], [*weights.values()], k=EVENTS):
            self._logged_faults.clear()
            event()
            if self._has_long_faults and event in (self._cut_off, self._lower_mtu, self._pause):
                self._be_quiet()
            self._timeline.run(self._rng.choice([1, 3, 10, 10, 30, 100]) * self._rng.random())
        self._heal()
        self._check_recovery()

    # The history

    def _note(self, subject, text):
        age = timedelta(seconds=self._timeline.age)
        clock = f"day {age.days} {age.seconds // 3600:02}:{age.seconds // 60 % 60:02}:{age.total_seconds() % 60:06.3f}"
        self.history.append(f"{clock}  {subject} {text}")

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

    # The applications

    def _watch(self, sidecar):
        self._checks.watch(sidecar)
        self._note(sidecar, f"starts as a node of {sidecar.settings.cluster_name}")
        sidecar.new_thread("application", lambda: self._run_application(sidecar)).start()

    def _run_application(self, sidecar):
        while not sidecar.pod.is_ready:
            sidecar.sleep(0.5)
        if not self._checks.maps_of(sidecar) and sidecar.bootstrap.reads.is_open and not sidecar.store.draining:
            self._checks.maps.append({self._write(sidecar, "lasting") for _ in range(FOUNDING_KEYS)})
            self._note(sidecar, f"is ready without a map, so its clients write map {len(self._checks.maps)}")
        else:
            self._note(sidecar, f"is ready with map {' and '.join(map(str, sorted(self._checks.maps_of(sidecar))))}")
        while not sidecar.pod.is_terminating:
            keys = sorted(key for key in self._checks.values_of(sidecar) if key.startswith(b"session"))
            if len(keys) > 3 and sidecar.bootstrap.reads.is_open:
                self._delete(sidecar, self._rng.choice(self._sessions_to_end(sidecar, keys)))
            self._write(sidecar, "session")
            sidecar.sleep(self._rng.uniform(0, 2 * WRITE_SECONDS))

    def _sessions_to_end(self, sidecar, keys):
        """In a long fault, both sides would delete the same keys. So users then stay with one machine."""
        if not self._has_long_faults:
            return keys
        numbers = {key: int(key.split(b"-")[1]) for key in keys}
        machine = self._network.machines.index(sidecar.pod.machine)
        return [key for key in keys if numbers[key] % 3 == machine] or [max(keys, key=numbers.get)]

    def _write(self, sidecar, kind):
        key = f"{kind}-{next(self._key_numbers)}".encode()
        sidecar.store.put(key, b"v" * 40)
        return key

    def _delete(self, sidecar, key):
        self._checks.on_delete(sidecar, key)
        sidecar.store.delete([key])

    def _delete_many_keys(self):
        def log_out(sidecar):
            if sidecar.pod.is_ready and sidecar.bootstrap.reads.is_open:
                self._note(sidecar, "writes and deletes 70 keys")
                for _ in range(70):
                    self._delete(sidecar, self._write(sidecar, "session"))

        for sidecar in self._deployment.sidecars[:1]:
            self._timeline.call_later(0, partial(log_out, sidecar), sidecar)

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
            if not pod.machine.is_paused:
                self._deployment.crash(pod)

    def _at_most_one_pod(self):
        pods = self._deployment.active_pods
        return self._rng.sample(pods, min(1, len(pods)))

    # Faults

    def _some_machine(self, fault):
        machine = self._rng.choice([pod.machine for pod in self._at_most_one_pod()] or self._network.machines)
        self._note(f"machine {machine.name}", fault)
        return machine

    def _cut_off(self):
        reaches_dns = self._rng.random() < 0.7
        machine = self._some_machine("is cut off from the others" + ("" if reaches_dns else ", and from DNS"))
        machine.is_cut_off, machine.reaches_dns, machine.silent_until = True, reaches_dns, math.inf

    def _slow_down(self):
        rate = self._rng.choice([1500, 3000])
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
        if not machine.is_cut_off:
            machine.silent_until = min(machine.silent_until, self._timeline.now)

    def _sidecars_on(self, machine):
        return [pod.sidecar for pod in self._network.pods.values() if pod.machine is machine and pod.sidecar]

    def _heal(self):
        self._note("all machines", "are without faults")
        for machine in self._network.machines:
            machine.is_cut_off, machine.reaches_dns = False, True
            machine.max_bytes = machine.bytes_per_second = math.inf
            self._thaw(machine)

    # Time

    def _be_quiet(self):
        seconds, deployment = self._long_time(), self._deployment
        if deployment.replicas == 1 and deployment.is_settled:
            max_speed = math.inf
        else:
            max_speed = MAX_SPEED * min(1, self._settings.tombstone_ttl / 300)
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
                    raise Violation("no recovery", f"{sidecar} stays unready: {sidecar.bootstrap.not_ready_reason}")
        for _ in range(CONVERGENCE_SECONDS * 2):
            timeline.run(0.5)
            states = {(sidecar.bootstrap.is_ready, sidecar.store.fingerprint()) for sidecar in deployment.sidecars}
            if states == {(True, deployment.sidecars[0].store.fingerprint())}:
                return
        raise Violation("no recovery", "the pods' maps differ")

    def _undo_rename(self):
        """Goes back to the name of the oldest ready pod, as the log of a stalled rollout advises."""
        oldest = next((pod for pod in self._deployment.active_pods if pod.is_ready), None)
        if oldest and oldest.template.cluster_name != self._deployment.template.cluster_name:
            self._apply(oldest.template)
