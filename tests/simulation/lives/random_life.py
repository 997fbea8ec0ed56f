"""A life whose settings and events are drawn from its seed."""

import random
from functools import partial

from gossip.sync.histories import GRACE_SECONDS
from gossip.sync.push.wait_setting import ALL, MAJORITY
from tests.simulation.lives.application import CROWD_SECONDS, STEP_SECONDS
from tests.simulation.lives.life import Life

EVENTS = 8
DEATH_CHANCES = {"verdict": 0.4, "copy": 0.04, "handover": 0.06}
"""By step: the chance for each of its pods that it crashes or is deleted just after it."""


class RandomLife(Life):
    """Any change of the product or of the events gives a seed another life, so no test may expect a seed's course."""

    def __init__(self, seed):
        rng = random.Random(seed)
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
        super().__init__(seed, rng, choices)
        replicas, dns_seconds = rng.choice([1, 1, 1, 2, 2, 3, 4]), rng.choice([1, 5, 5, 30])
        if self._has_long_faults:
            replicas = rng.choice([2, replicas + 2])
        self._is_over = False
        self._install(replicas, dns_seconds)

    def _live(self):
        weights = {
            self._scale: 5,
            self.roll_out: 3,
            self._drain: 3,
            self._delete_all_pods: 1,
            self._crash: 1,
            self.rename: 1,
            self._cut_off: 3,
            self._close_one_way: 1,
            self._set_clock: 1,
            self._run_job: 2,
            self._slow_down: 1,
            self._lower_mtu: 2,
            self._pause: 2,
            self._pause_all: 1,
            self.heal: 3,
            self._delete_many_keys: 1,
            self._be_quiet: 6,
        }
        if self._settings.ready_dns_name:
            weights |= {self._close_peer_port: 3, self.cut_all_power: 1}
        if self._has_crowds:
            weights |= {self._log_crowd_in: 4, self._cut_off_idle_pod: 8}
        self._change_members()
        self.timeline.run(self._rng.choice([2, 12]))
        for event in self._rng.choices([*weights], [*weights.values()], k=EVENTS):
            self._logged_faults.clear()
            self.application.uses_tokens = self._rng.random() < 0.7
            event()
            self._flip_switches()
            if self._has_long_faults and event in (self._cut_off, self._close_one_way, self._lower_mtu, self._pause):
                self._be_quiet()
                if self._rng.random() < 0.5:
                    self.heal()
            self.timeline.run(self._rng.choice([1, 3, 10, 10, 30, 100]) * self._rng.random())
        self._is_over = True
        self.recover()

    # The applications

    def _flip_switches(self):
        if sidecars := [pod.sidecar for pod in self.deployment.active_pods if pod.is_ready and pod.sidecar]:
            for wait in ALL, MAJORITY:
                switch = self.switches.new(wait, is_named_like_session=self._rng.random() < 0.5)
                self.switches.flip(switch, *self._rng.choices(sidecars, k=2))

    def _change_members(self):
        """Changes a collection at some pod, and does so again every few seconds until the faults end."""
        for pod in self._at_most_one_pod():
            if pod.is_ready and pod.sidecar and pod is not self.application.idle_pod:
                self.members.change_any(pod.sidecar)
        if not self._is_over:
            self.timeline.call_later(self._rng.uniform(0, 2 * STEP_SECONDS), self._change_members)

    def _delete_many_keys(self):
        for sidecar in self.deployment.sidecars[:1]:
            self.timeline.call_later(0, partial(self.application.delete_many_keys, sidecar), sidecar)

    def _log_crowd_in(self):
        """Leaves sessions that expire during the next events."""
        for pod in self._at_most_one_pod():
            if pod.is_ready and pod.sidecar.bootstrap.reads.is_open and not pod.machine.is_paused:
                self._note(pod.sidecar, "logs a crowd in")
                self.application.log_crowd_in(pod.sidecar, self._rng.choice([10, CROWD_SECONDS]))

    def _run_job(self):
        """Runs a Job beside busy pods, for longer than the two grace periods after which its syncs count."""
        self.deployment.run_job(seconds=self._rng.choice([5, 40]), is_closed=self._rng.random() < 0.5)
        self.application.is_busy = True
        self.timeline.run(10)
        self.pass_time(min(200, 2 * self._settings.tombstone_ttl))
        self.application.is_busy = False

    # Operations

    def _scale(self):
        self.scale(self._rng.choice([1, 1, 1, 2, 2, 3, 3, 4, 5, 6]))

    def _drain(self):
        for pod in self._at_most_one_pod():
            self.drain(pod)

    def _delete_all_pods(self):
        self._note("operator", "deletes all pods")
        for pod in self.deployment.active_pods:
            self.deployment.delete(pod)

    def _crash(self):
        for pod in self._at_most_one_pod():
            self.deployment.crash(pod)

    def _on_risk(self, step, *sidecars):
        """May end the pods that have just taken a step, because the map is then most at risk."""
        for sidecar in sidecars:
            if not self._is_recovering and self._rng.random() < DEATH_CHANCES[step]:
                end = self._rng.choice([self.deployment.crash, self.deployment.delete])
                self.timeline.call_later(self._rng.choice([0, 0.01, 1]) * self._rng.random(), partial(end, sidecar.pod))

    def _at_most_one_pod(self):
        pods = self.deployment.active_pods
        return self._rng.sample(pods, min(1, len(pods)))

    # Faults

    def _some_machine(self):
        return self._rng.choice([pod.machine for pod in self._at_most_one_pod()] or self.network.machines)

    def _cut_off(self):
        reaches_dns = self._rng.random() < 0.7
        self.cut_off(self._some_machine(), reaches_dns)
        if self._rng.random() < 0.2:  # three sides
            self.cut_off(self._some_machine())

    def _cut_off_idle_pod(self):
        """A crowd's sessions expire at one of two pods, while the other renews them."""
        application, deployment = self.application, self.deployment
        self.scale(2)
        self.recover()
        self.pass_time(2 * GRACE_SECONDS)
        if not deployment.is_settled or deployment.pods[0].machine is deployment.pods[1].machine:
            return
        serving, idle = self._rng.sample(deployment.pods, 2)
        self._note(serving.sidecar, f"logs a crowd in, and gets the users of {idle.sidecar}")
        crowd, application.idle_pod = application.log_crowd_in(serving.sidecar, CROWD_SECONDS), idle
        self.timeline.run(5)
        self.cut_off(idle.machine)
        for _ in range(self._rng.choice([4, 8])):
            application.renew(serving.sidecar, crowd, CROWD_SECONDS)
            self.pass_time(CROWD_SECONDS * 0.7)
        application.idle_pod = None
        self.recover()

    def _close_one_way(self):
        self.close_one_way(self._some_machine())

    def _close_peer_port(self):
        self.close_peer_port()
        self._rng.choice([self.roll_out, self._scale, self._drain])()
        self.timeline.run(self._rng.choice([20, 60]))

    def _set_clock(self):
        lead, machine = self._rng.choice([-7200, 7200, 2 * 86400, 2 * 86400]), self._some_machine()
        self.move_clock(machine, lead)
        self.pass_time(min(self._rng.choice([3, 300, 300]), 2 * self._settings.tombstone_ttl))
        self.correct_clock(machine)

    def _slow_down(self):
        rate = self._rng.choice([1650, 3300])
        self.slow_down(self._some_machine(), rate)

    def _lower_mtu(self):
        self.lower_mtu(self._some_machine())

    def _pause(self):
        self.pause(self._some_machine())

    def _pause_all(self):
        self.pause_all(self._long_time())

    # Time

    def _be_quiet(self):
        seconds, is_alone = self._long_time(), self.deployment.replicas == 1 and self.deployment.is_settled
        if not is_alone and self._rng.random() < 0.98:  # a day of rounds takes seconds to simulate
            seconds = min(seconds, 1000)
        self._note("life", f"is quiet for {seconds:.0f} s")
        self.pass_time(seconds, is_syncing=not is_alone)

    def _long_time(self):
        return self._settings.tombstone_ttl * self._rng.choice([0.4, 1, 1.5, 3]) * self._rng.uniform(0.8, 1.2)
