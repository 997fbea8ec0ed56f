"""Lives of flags that provoke one limit or planted fault. Each must run alike with any seed."""

from gossip.seeds.mounted import MOUNT_LAG_SECONDS
from tests.simulation.flag_lives.checks import Excuse
from tests.simulation.flag_lives.life import FlagLife
from tests.simulation.lives.catalog import Scripts

SCRIPTS = Scripts()
script = SCRIPTS.add


class ScriptedFlagLife(FlagLife):
    """Begins with a ready pod on each of two machines. No pod must pull its image."""

    def __init__(self, script, seed):
        super().__init__(seed, **script.options)
        self._script = script

    def _live(self):
        self.deployment.slow_pull_chance = 0
        self.deployment.placements.extend(self.network.machines[:2])
        for replicas in 1, 2:  # one by one, so that only one pod applies the first file
            self.deployment.replicas = replicas
            self.finish_rollout()
        self._script.events(self)
        self.be_quiet()
        self._script.check_excuses(self.excuses)


def _fail_a_release(life):
    """Returns the new revision's only pod, once that has applied its file."""
    life.release_and_fail()
    life.timeline.run(15)
    return life.deployment.pods[-1]


@script(is_generated=False)
def job_gets_a_file_before_the_running_pods(life):
    life.release(rolls_out=False)
    life.deployment.run_job(seconds=12, is_closed=False)


@script(is_generated=True)
def old_pod_is_replaced_beside_a_failed_release(life):
    _fail_a_release(life)
    life.deployment.delete(life.deployment.pods[0])
    life.timeline.run(15)


@script(is_generated=True)
def failed_release_is_rolled_back_and_tried_again(life):
    _fail_a_release(life)
    life.be_quiet()
    life.retry()


@script(is_generated=False)
def flags_of_a_changed_file_lack_their_prefix(life):
    life.forget_the_prefix()


@script(is_generated=True)
def flags_of_a_release_lack_their_prefix(life):
    life.forget_the_prefix()


@script(Excuse.SAME_FILE_AT_ONCE, is_generated=False)
def two_pods_get_a_file_before_a_push_arrives(life):
    machine = life.network.machines[0]
    machine.is_cut_off = True
    life.release(rolls_out=False)
    for pod in life.deployment.pods:
        life.deployment.update_mount(pod)
    life.timeline.run(4)
    machine.is_cut_off = False


@script(Excuse.FILE_WITHOUT_POD, is_generated=True)
def only_pod_of_a_release_is_replaced_slowly(life):
    canary = _fail_a_release(life)
    life.timeline.run(MOUNT_LAG_SECONDS)
    life.deployment.slow_pull_chance, life.deployment.pull_seconds = 1, (40, 40)
    life.deployment.delete(canary)
    life.timeline.run(60)


@script(Excuse.UNSEEN_ROLLBACK, is_generated=True)
def release_overtakes_a_rollback(life):
    _fail_a_release(life)
    life.roll_back()
    life.release()
    life.be_quiet()
    life.retry()
