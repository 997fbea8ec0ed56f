"""The life of one Deployment's flags: bursts of random operations, each followed by a quiet time."""

import logging
import random
import tempfile
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tests.simulation.flag_lives.checks import ROUND_SECONDS, Checks, name_of
from tests.simulation.flag_lives.kubernetes import MountingDeployment
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.network import Network
from tests.simulation.lives.virtual_time import Timeline
from tests.support.outside import settings_with

BURSTS, EVENTS = 2, 5
QUIET_SECONDS = 130
"""By the manual, a change or a rollback takes up to two minutes."""
ROLLOUT_SECONDS = 300
_KEYS = "flags/a", "flags/b", "flags/c"


class _Release(NamedTuple):
    file: dict
    revision: int


class FlagLife(logging.Handler):
    """One run. It is also the handler of the nodes' logs."""

    def __init__(self, seed, is_generated):
        """With `is_generated`, each version of the file has a ConfigMap of its own."""
        super().__init__(logging.INFO)
        self.history = []
        self._rng = random.Random(seed)
        random.seed(seed)  # for the jitter of DNS lookups
        self._is_generated = is_generated
        self._timeline = Timeline()
        self._files, self._revisions, self._values = count(1), count(2), count(1)
        self._releases = [_Release(self._new_file(), 1)]
        """The history in git. A rollback removes its end."""
        self._rolled_back = []
        self._checks = Checks(self._timeline, self._releases[0].file, is_generated)
        self.excuses = self._checks.excuses

    def run(self):
        """Returns the `Violation` that ended the life; None if all checks held."""
        log = logging.getLogger("gossipcar")
        before = log.handlers, log.level, log.propagate
        log.handlers, log.propagate = [self], False
        log.setLevel(logging.INFO)
        with tempfile.TemporaryDirectory() as folder:
            self._deployment = self._install(Path(folder))
            try:
                self._live()
            except Violation as violation:
                self._note("FAILED", str(violation))
                return violation
            finally:
                self._timeline.running = None
                self._deployment.close()
                log.handlers, log.propagate = before[0], before[2]
                log.setLevel(before[1])
        return None

    def _install(self, folder):
        settings = settings_with(
            BOOTSTRAP_POLICY="strict",
            GOSSIP_INTERVAL=str(ROUND_SECONDS),
            MANAGED_PREFIXES="flags/",
            cluster_name="shop",
            service_dns_name="peers",
            peer_secret_file="secret",
        )
        timeline, replicas, dns_seconds = self._timeline, self._rng.choice([2, 3, 3]), 5
        arguments = timeline, Network(timeline), self._rng, settings, replicas, dns_seconds, self._note, self._watch
        return MountingDeployment(folder, self._releases[0].file, self._is_generated, *arguments, lambda _: None)

    def _live(self):
        weights = {
            self._release: 4,
            self._release_and_stall: 3,
            self._roll_back: 4,
            self._retry: 3,
            self._run_job: 4,
            self._replace_pod: 3,
            self._crash: 2,
            self._put: 5,
        }
        self._finish_rollout()
        for _ in range(BURSTS):
            for event in self._rng.choices([*weights], [*weights.values()], k=self._rng.randint(1, 2 * EVENTS)):
                event()
                self._timeline.run(self._rng.choice([3, 10, 30, 30, 100]) * self._rng.random())
            self._be_quiet()

    def _be_quiet(self):
        deployment = self._deployment
        while deployment.template.revision in deployment.failing_revisions:
            self._roll_back()
        deployment.is_paused = False
        self._finish_rollout()
        self._timeline.run(QUIET_SECONDS)
        self._note("life", "is quiet")
        self._checks.on_quiet(deployment.sidecars)

    def _finish_rollout(self):
        deadline = self._timeline.now + ROLLOUT_SECONDS
        while not self._deployment.is_settled:
            if self._timeline.now > deadline:
                raise Violation("no recovery", "the rollout doesn't end")
            self._timeline.run(1)

    # The history

    def _note(self, subject, text):
        self.history.append(f"{self._timeline.now:8.3f}  {subject} {text}")

    def emit(self, record):
        sidecar = self._timeline.running
        if record.levelno >= logging.ERROR:
            raise Violation("error", f"{sidecar} has logged an error: {record.msg}")
        if record.msg == "applied SEED_FILE":
            self._note(sidecar, "applies its file")
            self._checks.on_application(sidecar)
        elif "SEED_FILE" in record.msg:
            self._note(sidecar, f"warns: {record.problem}")
            if not self._is_generated:
                raise Violation("false alarm", f"{sidecar} warns of a healthy file")

    def _watch(self, sidecar):
        def start_application():
            while not sidecar.bootstrap.is_ready:
                sidecar.sleep(0.5)
            self._note(sidecar, "is ready")
            if sidecar.pod.restarts == 1 and not sidecar.store.draining:
                self._checks.on_start(sidecar, file)
            while not sidecar.store.draining:
                self._checks.on_running(file)
                sidecar.sleep(1)

        file = self._deployment.mounts[sidecar.pod]
        sidecar.new_thread("application", start_application).start()

    # Orders

    def _new_file(self):
        flags = {key: self._rng.choice(["on", "off"]) for key in _KEYS if self._rng.random() < 0.8}
        return {"flags/file": f"file {next(self._files)}", **flags}

    def _order(self, verb):
        file, revision = self._releases[-1]
        self._note("operator", f"{verb} {name_of(file)}, with revision {revision}")
        self._deployment.apply(file, revision)

    def _ship(self, release, verb="releases"):
        self._releases.append(release)
        self._checks.on_release(release.file)
        self._order(verb)

    def _release(self):
        """Without a generated ConfigMap, a changed file needs no rollout."""
        rolls_out = self._is_generated or self._rng.random() < 0.4
        revision = next(self._revisions) if rolls_out else self._deployment.template.revision
        self._ship(_Release(self._new_file(), revision))

    def _release_and_stall(self):
        revision = next(self._revisions)
        self._ship(_Release(self._new_file(), revision))
        if self._rng.random() < 0.5:
            self._note(f"revision {revision}", "fails")
            self._deployment.failing_revisions.add(revision)
        else:
            self._timeline.run(2)
            self._note("operator", "pauses the rollout")
            self._deployment.is_paused = True

    def _roll_back(self):
        if len(self._releases) > 1:
            self._rolled_back.append(self._releases.pop())
            self._checks.on_rollback(self._releases[-1].file, self._rolled_back[-1].file)
            self._order("rolls back to")

    def _retry(self):
        if self._rolled_back:
            release = self._rolled_back.pop()
            if self._rng.random() < 0.7:
                self._deployment.failing_revisions.discard(release.revision)
            self._ship(release, "retries")

    # Other operations

    def _run_job(self):
        self._deployment.run_job(seconds=self._rng.choice([5, 15, 60]), is_closed=False)

    def _replace_pod(self):
        if pod := self._some_spare_pod():
            self._deployment.delete(pod)

    def _crash(self):
        if pod := self._some_spare_pod():
            self._deployment.crash(pod)

    def _some_spare_pod(self):
        """Returns a pod without which the map lasts, because these lives are not about its loss."""
        pods = self._deployment.active_pods
        pod = self._rng.choice(pods)
        return pod if any(other.is_ready for other in pods if other is not pod) else None

    def _put(self):
        if pods := [pod for pod in self._deployment.active_pods if pod.is_ready]:
            sidecar, key = self._rng.choice(pods).sidecar, self._rng.choice(_KEYS)
            value = f"put {next(self._values)}"
            self._note("operator", f"writes {key}={value} at {sidecar}")
            self._checks.on_put(key, value)
            self._timeline.call_later(0, partial(sidecar.store.put, key.encode(), value.encode()), sidecar)
            self._timeline.run(0.1)
