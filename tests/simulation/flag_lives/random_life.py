"""A life of flags with bursts of random operations, each followed by a quiet time."""

from functools import partial
from itertools import count

from tests.simulation.flag_lives.life import KEYS, FlagLife

BURSTS, EVENTS = 2, 5


class RandomFlagLife(FlagLife):
    """Any change of the product or of the events gives a seed another life, so no test may expect a seed's course."""

    def __init__(self, seed, is_generated):
        super().__init__(seed, is_generated)
        self._values = count(1)

    def _live(self):
        weights = {
            self._release: 4,
            self._release_and_stall: 3,
            self.roll_back: 4,
            self._retry: 3,
            self._run_job: 4,
            self._replace_pod: 3,
            self._crash: 2,
            self._put: 5,
        }
        self.deployment.replicas = self._rng.choice([2, 3, 3])
        self.finish_rollout()
        for _ in range(BURSTS):
            for event in self._rng.choices([*weights], [*weights.values()], k=self._rng.randint(1, 2 * EVENTS)):
                event()
                self.timeline.run(self._rng.choice([3, 10, 30, 30, 100]) * self._rng.random())
            self.be_quiet()

    # Orders

    def _release(self):
        self.release(rolls_out=self._is_generated or self._rng.random() < 0.4)

    def _release_and_stall(self):
        if self._rng.random() < 0.5:
            self.release_and_fail()
        else:
            self.release()
            self.timeline.run(2)
            self._note("operator", "pauses the rollout")
            self.deployment.is_paused = True

    def _retry(self):
        self.retry(is_repaired=self._rng.random() < 0.7)

    # Other operations

    def _run_job(self):
        self.deployment.run_job(seconds=self._rng.choice([5, 15, 60]), is_closed=False)

    def _replace_pod(self):
        if pod := self._some_spare_pod():
            self.deployment.delete(pod)

    def _crash(self):
        if pod := self._some_spare_pod():
            self.deployment.crash(pod)

    def _some_spare_pod(self):
        """Returns a pod without which the map lasts, because these lives are not about its loss."""
        pods = self.deployment.active_pods
        pod = self._rng.choice(pods)
        return pod if any(other.is_ready for other in pods if other is not pod) else None

    def _put(self):
        if pods := [pod for pod in self.deployment.active_pods if pod.is_ready]:
            sidecar, key = self._rng.choice(pods).sidecar, self._rng.choice(KEYS)
            value = f"put {next(self._values)}"
            self._note("operator", f"writes {key}={value} at {sidecar}")
            self._checks.on_put(key, value)
            self.timeline.call_later(0, partial(sidecar.store.put, key.encode(), value.encode()), sidecar)
            self.timeline.run(0.1)
