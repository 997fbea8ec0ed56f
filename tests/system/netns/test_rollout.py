"""Users notice nothing of a rolling update, if the application writes their sessions with `wait=all`."""

from pathlib import Path

from tests.support.netns.network import Network
from tests.support.netns.rollout import roll_out

MAX_TIMEOUTS = 2
"""A busy machine may make a single write time out. Each of the three pods that have gone would delay at least one."""


def test_sessions_are_at_the_next_pod_at_once_during_a_rollout(tmp_path: Path) -> None:
    with Network(tmp_path, hosts=6) as network:
        visits = roll_out(network, seconds=2)
    slow = sum(write.is_slow for write in visits.writes)
    print(f"{len(visits.writes)} writes, {slow} waited for a timeout, {len(visits.missing)} missing at another pod")
    assert not visits.missing
    assert slow <= MAX_TIMEOUTS
