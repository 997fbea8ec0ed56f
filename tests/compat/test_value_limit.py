"""Values above the default MAX_VALUE_BYTES, in a cluster with a node of an earlier release."""

import random
from contextlib import ExitStack

import requests

from tests.support.cluster import have_equal_stores, peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out, releases_to_test

LARGE = random.Random(1).randbytes(8 * 2**20)
RAISED = f"--max-value-bytes={len(LARGE)}"


def pytest_generate_tests(metafunc):
    if "version" in metafunc.fixturenames:
        metafunc.parametrize(
            "version", releases_to_test(metafunc.config, before="0.7.0")
        )  # it takes larger values from peers


def acks_of_write(node, key, value, wait="2&timeout=30"):
    return requests.put(f"{node.url}/map?k={key}&wait={wait}", value, timeout=60).headers["Gossip-Confirmed"]


def start(stack, ports, at, *flags, root=ROOT):
    node = RunningNode(peers_flag(ports), "--gossip-interval=0.1", *flags, root=root, peer_port=ports[at])
    return stack.enter_context(node)


def test_earlier_release_gets_only_what_it_accepts_and_the_rest_after_its_upgrade(version, tmp_path_factory):
    ports = free_ports(3)
    with ExitStack() as stack:
        old = start(stack, ports, 0, root=check_out(version, tmp_path_factory))
        default, raised = start(stack, ports, 1), start(stack, ports, 2, RAISED)
        assert acks_of_write(raised, "before", b"v") == "2"
        assert acks_of_write(raised, "large", LARGE, wait="1&timeout=30") == "1"
        assert acks_of_write(raised, "large", LARGE, wait="2&timeout=0.3") != "2"
        assert raised.put("unwaited", LARGE[: 2**21]) == 201
        assert acks_of_write(raised, "after", b"v") == "2"
        wait_until(lambda: default.get("large", "unwaited") == b"large=%b\nunwaited=%b\n" % (LARGE, LARGE[: 2**21]))
        assert old.get("before", "large", "unwaited", "after") == b"before=v\nafter=v\n"
        wait_until(lambda: "upgrade it, or raise its MAX_VALUE_BYTES" in raised.log)
        assert "answered 413" not in raised.log + default.log

        old.kill()
        wait_until(have_equal_stores([start(stack, ports, 0), default, raised], 4), 60)


def test_earlier_release_with_a_raised_limit_exchanges_large_values(tmp_path, tmp_path_factory):
    (tmp_path / "secret").write_text("a secret of 25 bytes here")
    ports, secret = free_ports(3), f"--peer-secret-file={tmp_path}/secret"
    with ExitStack() as stack:
        old = start(stack, ports, 0, secret, RAISED, root=check_out("0.6.0", tmp_path_factory))
        default, raised = start(stack, ports, 1, secret), start(stack, ports, 2, secret, RAISED)
        assert acks_of_write(raised, "from-new", LARGE) == "2"
        assert old.get("from-new") == b"from-new=%b\n" % LARGE
        assert old.put("from-old", bytes(len(LARGE))) == 201  # it is sent compressed
        wait_until(have_equal_stores([old, default, raised], 2), 60)
