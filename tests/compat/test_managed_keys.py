"""Flags follow SEED_FILE in a real cluster with a peer secret, also beside nodes of 0.13."""

import json
import signal
from contextlib import ExitStack

import pytest

from gossip.client import Client
from tests.support.cluster import have_equal_stores, start_node
from tests.support.commands import doctor, run_command
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out

A = {"flags/beta": "on", "flags/old": "on"}
B = {"flags/beta": "off", "flags/new": "on"}

GONE_AT_ONCE = (
    "-c",
    "import os, runpy, sys; del sys.argv[0]; sys.path[0] = os.path.dirname(sys.argv[0]); "
    "from gossip.seeds import follower; follower.GONE_SECONDS = follower.ASK_SECONDS = 0.5; "
    "runpy.run_path(sys.argv[0], run_name='__main__')",
)


class Pods(ExitStack):
    """Up to four nodes, each with its own file."""

    def __init__(self, folder):
        super().__init__()
        self._folder, self._ports = folder, free_ports(4)
        (folder / "secret").write_text("the secret of this deployment\n")

    def mount(self, number, flags):
        (self._folder / "new").write_text(json.dumps(flags))
        (self._folder / "new").replace(self._folder / f"{number}.json")

    def flags(self, number, is_managed=True):
        files = f"--peer-secret-file={self._folder}/secret", f"--seed-file={self._folder}/{number}.json"
        return [*files, "--bootstrap-policy=strict", *["--managed-prefixes=flags/"] * is_managed]

    def start(self, number, flags, root=ROOT):
        self.mount(number, flags)
        is_new = root == ROOT
        options = self.flags(number, is_managed=is_new)
        node = start_node(self._ports[number], self._ports, root, *options, python_flags=GONE_AT_ONCE * is_new)
        self.enter_context(node)
        wait_until(node.is_ready)
        return node


@pytest.fixture
def pods(tmp_path):
    with Pods(tmp_path) as pods:
        yield pods


def flags_of(node):
    with Client(node.url, timeout=30) as client:
        return {key: entry.value.decode() for key, entry in client.entries()}


def wait_for(nodes, flags):
    wait_until(lambda: [flags_of(node) for node in nodes] == [flags] * len(nodes), what=str(flags))


def let_run(node, seconds):
    until = int(node.stats()["upTimeSecs"]) + seconds
    wait_until(lambda: int(node.stats()["upTimeSecs"]) >= until)


def test_put_lasts_through_a_rollout_and_a_new_pod_starts_with_its_newer_file(pods):
    nodes = [pods.start(number, A) for number in range(3)]
    assert run_command(nodes[0].url, "put", "flags/beta", "false", "--wait=all")[0] == 0
    for number in range(3):
        nodes[number].process.terminate()
        nodes[number].process.wait(30)
        nodes[number] = pods.start(number, A)
        assert flags_of(nodes[number]) == A | {"flags/beta": "false"}
    report = doctor(f"--client-port={nodes[0].client_port}", f"--peer-port={nodes[0].peer_port}", *pods.flags(0))
    (line,) = report.about("seeds")
    assert line.startswith("ok seeds: the keys under flags/ follow this pod's SEED_FILE, version ")
    assert "; changed by hand: 'flags/beta' (written by " in line
    assert flags_of(pods.start(3, B)) == B


def test_newest_file_holds_while_its_pod_hangs_and_goes_when_that_has_stopped(pods):
    *others, newest = [pods.start(number, flags) for number, flags in enumerate((A, A, B))]
    wait_for(others, B)
    let_run(others[0], 3)
    freeze(newest)
    let_run(others[0], 9)
    assert [flags_of(node) for node in others] == [B, B]
    newest.process.send_signal(signal.SIGCONT)
    newest.process.terminate()
    wait_for(others, A)


def test_nodes_of_the_last_release_get_the_flags_and_show_no_receipt(pods, tmp_path_factory):
    old = [pods.start(number, A, check_out("0.13.0", tmp_path_factory)) for number in range(2)]
    assert run_command(old[0].url, "put", "flags/by-hand", "on", "--wait=all")[0] == 0
    nodes = [*old, pods.start(2, A)]
    wait_for(nodes, A)
    with Client(old[1].url, timeout=30) as client, client.watch(prefix="") as watch:
        pods.mount(2, B)
        wait_for(nodes, B)
        client.put("end", "1")
        changes = [*iter(lambda: next(watch).key, "end")]
    assert sorted(filter(None, changes)) == ["flags/beta", "flags/new", "flags/old"]
    nodes.append(pods.start(3, A, check_out("0.13.0", tmp_path_factory)))
    wait_for(nodes, B | {"end": "1"})
    wait_until(have_equal_stores(nodes, 3))
    assert run_command(old[0].url, "export")[1].endswith(b'{"end": true, "keys": 3}\n')
