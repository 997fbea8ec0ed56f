"""A rollout that skips 0.16 stalls while the old pods serve, and never loses the map."""

import signal
from contextlib import ExitStack

import pytest

from tests.support.cluster import peers_flag
from tests.support.commands import doctor
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import BELOW_FLOOR, check_out
from tests.support.resp import connected

pytestmark = pytest.mark.independent

(OLD_RELEASE,) = BELOW_FLOOR
WRITES = [("SETEX", "session", 3600, "anna"), ("INCRBY", "counter", 5), ("HSET", "hash", "field", "value")]
READS = [("GET", "session"), ("GET", "counter"), ("HGET", "hash", "field")]
VALUES = [b"anna", b"5", b"value"]


@pytest.fixture
def start(tmp_path, tmp_path_factory):
    """A function that starts a pod with a number and a release, or with today's code."""
    (tmp_path / "secret").write_text("a secret that all pods share")
    ports = free_ports(3)
    flags = peers_flag(ports), f"--peer-secret-file={tmp_path}/secret", "--redis-port=0"

    def start_pod(number, release, *more_flags):
        root = check_out(release, tmp_path_factory) if release else ROOT
        return stack.enter_context(RunningNode(*flags, *more_flags, peer_port=ports[number], root=root))

    with ExitStack() as stack:
        yield start_pod


def ask(node, commands):
    with connected(node.redis_port) as client:
        return client.pipeline(commands)


def test_new_pods_stay_unready_beside_an_old_one_which_keeps_its_majority(start, tmp_path):
    old = start(0, OLD_RELEASE, "--redis-wait=majority")
    wait_until(old.is_ready)
    assert old.put("flag", b"on") == 201
    new = [start(1, None, "--bootstrap-policy=strict"), start(2, None, "--bootstrap-policy=best-effort")]
    wait_until(lambda: all("roll out 0.16 first" in node.stats()["notReadyBecause"] for node in new))
    wait_until(lambda: "answered 403" in old.log and all("roll out 0.16 first" in node.log for node in new))
    wait_until(lambda: ask(old, WRITES[:1]) == ["+OK"], what="a write with a majority of one")
    assert old.get("flag", "session") == b"flag=on\nsession=anna\n"
    report = doctor(peers_flag([old.peer_port]), f"--peer-secret-file={tmp_path}/secret")
    assert any(line.startswith("wrong    peer 127.0.0.1:") and "roll out 0.16 first" in line for line in report.lines)
    assert [(node.is_ready(), node.stats()["entries"]) for node in new] == [(False, "0")] * 2


def test_last_old_pod_hands_its_map_over_if_it_is_stopped_all_the_same(start):
    old = start(0, OLD_RELEASE, "--wait-for-successor=on")
    wait_until(old.is_ready)
    ask(old, WRITES)
    new = start(1, None, "--bootstrap-policy=strict")
    wait_until(lambda: "roll out 0.16 first" in new.log)
    old.process.send_signal(signal.SIGTERM)
    wait_until(lambda: new.stats()["fingerprint"] == old.stats()["fingerprint"])


def test_pod_of_a_rollback_that_goes_too_far_copies_the_map(start):
    new = start(0, None)
    wait_until(new.is_ready)
    ask(new, WRITES)
    old = start(1, OLD_RELEASE)
    wait_until(old.is_ready)
    assert ask(old, READS) == VALUES
