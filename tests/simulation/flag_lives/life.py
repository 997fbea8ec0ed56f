"""The life of one Deployment's flags: the operator's orders, other operations, and quiet times."""

import logging
import random
import tempfile
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tests.simulation.flag_lives.checks import ROUND_SECONDS, Checks, name_of
from tests.simulation.flag_lives.kubernetes import MountingDeployment
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.network import Network
from tests.simulation.lives.virtual_time import Timeline
from tests.support.outside import settings_with

QUIET_SECONDS = 130
"""By the manual, a change or a rollback takes up to two minutes."""
ROLLOUT_SECONDS = 300
KEYS = "flags/a", "flags/b", "flags/c"


class _Release(NamedTuple):
    file: dict
    revision: int


class FlagLife(logging.Handler):
    """One run, and the events that it can have. A subclass chooses them. It is also the handler of the nodes' logs."""

    def __init__(self, seed, is_generated):
        """With `is_generated`, each version of the file has a ConfigMap of its own."""
        super().__init__(logging.INFO)
        self.history = []
        self._rng = random.Random(seed)
        random.seed(seed)  # for the jitter of DNS lookups
        self._is_generated = is_generated
        self.timeline = Timeline()
        self._files, self._revisions = count(1), count(2)
        self._releases = [_Release(self._new_file(), 1)]
        """The history in git. A rollback removes its end."""
        self._rolled_back = []
        self._has_slipped = False
        """Whether the operator has shipped a wrong file, of which pods may warn."""
        self._checks = Checks(self.timeline, self._releases[0].file, is_generated)
        self.excuses = self._checks.excuses

    def run(self):
        """Returns the `Violation` that ended the life; None if all checks held."""
        log = logging.getLogger("gossipcar")
        before = log.handlers, log.level, log.propagate
        log.handlers, log.propagate = [self], False
        log.setLevel(logging.INFO)
        with tempfile.TemporaryDirectory() as folder:
            self.deployment = self._install(Path(folder))
            try:
                self._live()
            except Violation as violation:
                self._note("FAILED", str(violation))
                return violation
            finally:
                self.timeline.running = None
                self.deployment.close()
                log.handlers, log.propagate = before[0], before[2]
                log.setLevel(before[1])
        return None

    def _install(self, folder):
        settings = settings_with(
            BOOTSTRAP_POLICY="strict",
            GOSSIP_INTERVAL=str(ROUND_SECONDS),
            MANAGED_PREFIXES="config/,flags/",
            cluster_name="shop",
            service_dns_name="peers",
            peer_secret_file="secret",
        )
        self.network, dns_seconds = Network(self.timeline), 5
        arguments = self.timeline, self.network, self._rng, settings, 0, dns_seconds, self._note, self._watch
        return MountingDeployment(folder, self._releases[0].file, self._is_generated, *arguments, lambda _: None)

    def _live(self):
        """Sets the number of replicas, runs the events, and ends with `be_quiet`."""
        raise NotImplementedError

    def be_quiet(self):
        deployment = self.deployment
        while deployment.template.revision in deployment.failing_revisions:
            self.roll_back()
        deployment.is_paused = False
        self.finish_rollout()
        self.timeline.run(QUIET_SECONDS)
        self._note("life", "is quiet")
        self._checks.on_quiet(deployment.sidecars)

    def finish_rollout(self):
        deadline = self.timeline.now + ROLLOUT_SECONDS
        while not self.deployment.is_settled:
            if self.timeline.now > deadline:
                raise Violation("no recovery", "the rollout doesn't end")
            self.timeline.run(1)

    # The history

    def _note(self, subject, text):
        self.history.append(f"{self.timeline.now:8.3f}  {subject} {text}")

    def emit(self, record):
        sidecar = self.timeline.running
        if record.levelno >= logging.ERROR:
            raise Violation("error", f"{sidecar} has logged an error: {record.msg}")
        if record.msg == "applied SEED_FILE":
            if record.prefix == "flags/":
                self._note(sidecar, "applies its file")
                self._checks.on_application(sidecar)
        elif "SEED_FILE" in record.msg:
            self._note(sidecar, f"warns: {record.problem}")
            if not (self._is_generated or self._has_slipped):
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

        file = self.deployment.mounts[sidecar.pod]
        sidecar.new_thread("application", start_application).start()

    # Orders

    def _new_file(self):
        flags = {key: self._rng.choice(["on", "off"]) for key in KEYS if self._rng.random() < 0.8}
        return {"flags/file": f"file {next(self._files)}", **flags, "config/greeting": "hello"}

    def _order(self, verb):
        file, revision = self._releases[-1]
        self._note("operator", f"{verb} {name_of(file)}, with revision {revision}")
        self.deployment.apply(file, revision)

    def _ship(self, release, verb="releases"):
        self._releases.append(release)
        self._checks.on_release(release.file)
        self._order(verb)

    def release(self, rolls_out=True):
        """Without a generated ConfigMap, a changed file needs no rollout."""
        revision = next(self._revisions) if rolls_out else self.deployment.template.revision
        self._ship(_Release(self._new_file(), revision))

    def release_and_fail(self):
        self.release()
        self._note(f"revision {self.deployment.template.revision}", "fails")
        self.deployment.failing_revisions.add(self.deployment.template.revision)

    def forget_the_prefix(self):
        """Ships a file whose flags lack `flags/`, and takes it back after a quiet time. The slip is no order."""
        self._has_slipped = True
        file = {key.removeprefix("flags/"): value for key, value in self._new_file().items()}
        self._note("operator", f"ships {name_of(file)} without the flags' prefix")
        self.deployment.apply(file, next(self._revisions) if self._is_generated else self.deployment.template.revision)
        self.deployment.run_job(seconds=12, is_closed=False)
        self.be_quiet()
        self._order("returns to")

    def roll_back(self):
        if len(self._releases) > 1:
            self._rolled_back.append(self._releases.pop())
            self._checks.on_rollback(self._releases[-1].file, self._rolled_back[-1].file)
            self._order("rolls back to")

    def retry(self, is_repaired=True):
        if self._rolled_back:
            release = self._rolled_back.pop()
            if is_repaired:
                self.deployment.failing_revisions.discard(release.revision)
            self._ship(release, "retries")
