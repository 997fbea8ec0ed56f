"""Renewals among three real pods with a peer secret, also where the peers are of the previous release."""

import random
import re
import signal
import time

import pytest
import requests

from gossip.sync.push.renewals import JUST_WRITTEN_SECONDS
from tests.support.deployment import Deployment
from tests.support.nodes import ROOT, wait_until
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected

HOUR = 3600
LONG = random.Random(1).randbytes(1_000_000)


@pytest.fixture(scope="module", params=[PREVIOUS_RELEASE, "this release"])
def pods(request, tmp_path_factory):
    """Pods of which the first one runs this release."""
    root = ROOT if request.param == "this release" else check_out(request.param, tmp_path_factory)
    with Deployment(root=root) as deployment:
        deployment.reconfigure()
        with deployment.killed(0):
            pass
        yield deployment


def ask(node, *command):
    with connected(node.redis_port) as client:
        return client.ask(*command)


def are_renewed(nodes, key):
    return all(ask(node, "TTL", key) > HOUR for node in nodes)


def unacked_writes(node):
    return int(node.stats()["nUnackedWrites"])


def received_bytes(node):
    metrics = requests.get(f"http://{node.lines[1].split()[-1].removeprefix('http://')}/metrics", timeout=30).text
    return float(re.search(r"^gossipcar_peer_received_bytes_total (.+)", metrics, re.MULTILINE)[1])


def renew(node, key, value):
    assert ask(node, "SET", key, value, "EX", HOUR + 1000) == "+OK"


@pytest.mark.parametrize("value", [b"ann", LONG], ids=["short", "long"])
def test_renewal_needs_no_ack_and_reaches_the_peers(pods, value):
    node, key = pods.nodes[0], f"session:{len(value)}"
    assert ask(node, "SET", key, value, "EX", HOUR) == "+OK"
    unacked = unacked_writes(node)
    with pods.hung(1, 2):
        renew(node, key, value)
        assert ask(node, "SET", "changed", key) == "+OK"
        assert unacked_writes(node) - unacked == 1
    wait_until(lambda: are_renewed(pods.nodes, key))


def test_wait_counts_a_renewal(pods):
    with connected(pods.nodes[0].redis_port) as client:
        assert client.ask("SET", "awaited", "ann", "EX", HOUR) == "+OK"
        assert client.pipeline([("EXPIRE", "awaited", HOUR + 1000), ("WAIT", 2, 0)]) == [1, 2]
    assert are_renewed(pods.nodes, "awaited")


def test_peers_get_no_long_value_again_for_its_renewals(pods):
    node, *peers = pods.nodes
    assert ask(node, "SET", "session:long", LONG, "EX", HOUR) == "+OK"
    before = sum(map(received_bytes, peers))
    expires_at = ask(node, "EXPIRETIME", "session:long")
    for _ in range(20):
        expires_at += 10
        assert ask(node, "SET", "session:long", LONG, "EXAT", expires_at) == "+OK"
        wait_until(lambda wanted=expires_at: all(ask(peer, "EXPIRETIME", "session:long") == wanted for peer in peers))
    received = sum(map(received_bytes, peers)) - before
    assert 0 < received < 5 * len(LONG), "whole, they would take 40 MB; a sync may happen to send a few"


def test_pod_that_stops_hands_its_renewals_over(pods):
    node, *peers = pods.nodes
    assert ask(node, "SET", "session:handed over", "ann", "EX", HOUR) == "+OK"
    renew(node, "session:handed over", "ann")
    node.process.send_signal(signal.SIGTERM)
    node.process.wait(60)
    with pods.killed(0):
        assert are_renewed(peers, "session:handed over")


def test_session_outlasts_a_crash_right_after_its_renewal(pods):
    assert ask(pods.nodes[0], "SET", "session:crash", "ann", "EX", HOUR) == "+OK"
    renew(pods.nodes[0], "session:crash", "ann")
    with pods.killed(0):
        pass
    assert [ask(node, "GET", "session:crash") for node in pods.nodes] == [b"ann"] * 3


@pytest.mark.parametrize("writer", [0, 1], ids=["same pod", "other pod"])
def test_write_to_a_long_hash_keeps_a_renewal_that_is_on_its_way(pods, writer):
    key = f"hash:{writer}"
    assert [ask(pods.nodes[0], "HSET", key, "data", LONG), ask(pods.nodes[0], "EXPIRE", key, HOUR)] == [1, 1]
    time.sleep(2 * JUST_WRITTEN_SECONDS)
    assert ask(pods.nodes[0], "EXPIRE", key, HOUR + 1000) == 1
    assert ask(pods.nodes[writer], "HSET", key, "user", "ann") == 1
    assert [ask(node, "HGET", key, "user") for node in pods.nodes] == [b"ann"] * 3
    assert are_renewed(pods.nodes, key)
