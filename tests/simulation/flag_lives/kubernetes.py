"""A Deployment whose pods mount a ConfigMap: the same one, or one for each version, as Kustomize generates them."""

import json
import os
from dataclasses import replace
from functools import partial

from tests.simulation.flag_lives.checks import name_of
from tests.simulation.lives.kubernetes import Deployment

SYNC_SECONDS = 60, 90
"""The range of the time after which a kubelet updates a pod's mounts again."""


class MountingDeployment(Deployment):
    """A file is a dict of flags."""

    def __init__(self, folder, file, is_generated, *arguments):
        """`folder` is for the mounts, and `arguments` are for `Deployment`."""
        self._folder, self._is_generated = folder, is_generated
        self._config_maps = {1: file}
        """By revision. Without generated ones, all revisions mount the first."""
        self.mounts = {}
        """The file of each pod."""
        self.failing_revisions = set()
        """Their applications never turn ready, so their rollouts stall. The sidecars run."""
        self.is_paused = False
        self.slow_pull_chance, self.pull_seconds = 0.1, (0, 60)
        """The chance that a new pod must pull its image, and the range of the time that this takes."""
        super().__init__(*arguments)
        self.stranger_chance = 0

    def apply(self, file, revision):
        """Applies a ConfigMap and a pod template. A known revision is rolled back to, or tried again."""
        self._config_maps[revision if self._is_generated else 1] = file
        self.template = self.template._replace(revision=revision)
        self.is_paused = False

    def _roll(self):
        if not self.is_paused:
            super()._roll()

    def _passes_probes(self, pod):
        return pod.template.revision not in self.failing_revisions and super()._passes_probes(pod)

    def _create(self, template):
        pod = super()._create(template)
        self._sync_mount(pod)
        return pod

    def _start_sidecar(self, pod):
        pulls = not pod.restarts and self._rng.random() < self.slow_pull_chance
        pull_seconds = self._rng.uniform(*self.pull_seconds) if pulls else 0
        self._timeline.call_later(pull_seconds, partial(super()._start_sidecar, pod))

    def _sync_mount(self, pod):
        if pod in self.pods:
            self.update_mount(pod)
            self._timeline.call_later(self._rng.uniform(*SYNC_SECONDS), partial(self._sync_mount, pod))

    def update_mount(self, pod):
        """Writes the pod's file if its ConfigMap differs. A kubelet dates the file when it writes it."""
        file = self._config_maps[pod.template.revision if self._is_generated else 1]
        if file != self.mounts.get(pod):
            self.mounts[pod] = file
            new = self._folder / "new"
            new.write_text(json.dumps(file))
            os.utime(new, ns=(0, self._timeline.wall_micros() * 1000))
            new.replace(self._folder / pod.name)
            self._note(pod.name, f"mounts {name_of(file)}")

    def _settings_of(self, pod):
        return replace(super()._settings_of(pod), seed_file=str(self._folder / pod.name))
