"""PEER_TLS_MODE takes three running nodes with a peer secret to TLS and back, pod by pod, also across releases."""

from itertools import count

import pytest
import requests

from tests.support.authority import Authority
from tests.support.deployment import Deployment
from tests.support.mentions import Mentions
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out

ADVICE = "docs/operate/security.md#move-to-tls"


@pytest.fixture
def configuration(tmp_path, tmp_path_factory):
    """Returns the flags and the code for a step: `plain` or a mode, with `-old` for the previous release."""
    authority = Authority(tmp_path)
    authority.issue()
    common = "--bootstrap-policy=strict", "--stop-seconds=8", f"--health-port={free_ports(1)[0]}"

    def configuration(step):
        mode, _, release = step.partition("-")
        tls = [] if mode == "plain" else authority.flags()
        tls += [f"--peer-tls-mode={mode}"] if mode in ("allowed", "preferred") else []
        return [*common, *tls], check_out(PREVIOUS_RELEASE, tmp_path_factory) if release else ROOT

    return configuration


def put_everywhere(node, key):
    """Returns the status and the number of acks."""
    answer = requests.put(f"{node.url}/map?k={key}&wait=all&timeout=10", data=b"1", timeout=20)
    return answer.status_code, answer.headers["Gossip-Confirmed"]


def has_all(node, keys):
    return node.get(*keys) == "".join(f"{key}=1\n" for key in keys).encode()


@pytest.mark.parametrize(
    "steps",
    [
        "plain-old allowed preferred required",
        "required-old preferred allowed plain",
        pytest.param("plain allowed preferred required-old", marks=pytest.mark.release),
        pytest.param("required preferred allowed plain-old", marks=pytest.mark.release),
    ],
)
def test_each_write_is_acked_and_at_all_nodes_at_once_in_each_step(configuration, steps):
    (first, root), *later = map(configuration, steps.split())
    keys, numbers = [], count()
    with Deployment(*first, root=root) as deployment:
        for flags, root in later:
            deployment.reconfigure(*flags, root=root)
            for number in range(3):
                old = deployment.nodes[number]
                with deployment.replaced(number):
                    nodes = [old, *deployment.nodes]
                    for writer in nodes:
                        keys.append(f"key-{next(numbers)}")
                        assert put_everywhere(writer, keys[-1]) == (201, "3")
                        assert [has_all(node, keys) for node in nodes] == [True] * 4
                assert 'msg="handed over"' in old.log
                assert "TLS failed" not in old.log
        assert len(keys) == 36
        assert all(has_all(node, keys) for node in deployment.nodes)


@pytest.mark.parametrize(
    "steps",
    [
        "allowed required",
        "plain-old preferred",
        pytest.param("required allowed", marks=pytest.mark.release),
        pytest.param("preferred plain", marks=pytest.mark.release),
    ],
)
def test_skipped_step_loses_no_key_and_is_logged(configuration, steps):
    """Only one side can call the other, so the last write of a stopping node may have to be fetched."""
    (first, root), (flags, _) = map(configuration, steps.split())
    keys = []
    with Deployment(*first, root=root) as deployment:
        deployment.reconfigure(*flags)
        nodes = [*deployment.nodes]
        for number, old in enumerate(nodes[:3]):
            with deployment.replaced(number, can_call_peers=False) as new:
                nodes.append(new)
                wait_until(lambda: any(ADVICE in node.log for node in nodes), what="the advice in a log")
                keys += [f"new-{number}", f"old-{number}"]
                assert (new.put(keys[-2], b"1"), old.put(keys[-1], b"1")) == (201, 201)
        wait_until(lambda: all(has_all(node, keys) for node in deployment.nodes), what="all keys")


@pytest.mark.parametrize(
    ("steps", "cause"), [("plain-old required", "it answers without TLS"), ("required plain", "it requires TLS")]
)
def test_rollout_that_skips_both_steps_stalls_and_says_so(configuration, steps, cause):
    (first, root), (flags, _) = map(configuration, steps.split())
    with Deployment(*first, root=root) as deployment:
        deployment.reconfigure(*flags)
        new = deployment.start_further_node()
        wait_until(lambda: new.log == Mentions(f"refuses this node: {cause}; ", f"{ADVICE}) (BOOTSTRAP_POLICY=strict)"))
        assert new.stats()["stalled"] == "yes"
