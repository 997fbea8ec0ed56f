"""Flags follow SEED_FILE in a real cluster with a peer secret, also beside the previous release."""

import json
import shlex
import signal
from contextlib import ExitStack

import pytest
import requests

from gossip.client import Client
from tests.support.cluster import have_equal_stores, start_node
from tests.support.commands import doctor, run_command
from tests.support.config_map import mount_config_map
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out

A = {"flags/beta": "on", "flags/old": "on"}
B = {"flags/beta": "off", "flags/new": "on"}

GONE_AT_ONCE = (
    "-c",
    "import os, runpy, sys; del sys.argv[0]; sys.path[0] = os.path.dirname(sys.argv[0]); "
    "from gossip.seeds import follower, receipts; follower.GONE_SECONDS = follower.ASK_SECONDS = 0.5; "
    "receipts.MOUNT_LAG_SECONDS = 0; "
    "runpy.run_path(sys.argv[0], run_name='__main__')",
)


class Pods(ExitStack):
    """Up to four nodes, each with its own file."""

    def __init__(self, folder):
        super().__init__()
        self._folder, self._ports = folder, free_ports(4)
        (folder / "secret").write_text("the secret of this deployment\n")

    def mount(self, number, flags):
        """`flags` are those of a JSON file, or with bytes as values, the files of a folder."""
        if any(isinstance(value, bytes) for value in flags.values()):
            mount_config_map(self._folder / f"{number}.json", flags)
            return
        (self._folder / "new").write_text(json.dumps(flags))
        (self._folder / "new").replace(self._folder / f"{number}.json")

    def flags(self, number, is_managed=True):
        files = f"--peer-secret-file={self._folder}/secret", f"--seed-file={self._folder}/{number}.json"
        files += ("--seed-prefix=flags/",) * (self._folder / f"{number}.json").is_dir()
        return [*files, "--bootstrap-policy=strict", *["--managed-prefixes=flags/"] * is_managed]

    def start(self, number, flags, root=ROOT, is_managed=True):
        self.mount(number, flags)
        options, python_flags = self.flags(number, is_managed), GONE_AT_ONCE if root == ROOT else ()
        node = start_node(self._ports[number], self._ports, root, *options, python_flags=python_flags)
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


def stop(node):
    node.process.terminate()
    node.process.wait(30)


def seed_warnings(node):
    return [each["text"] for each in json.loads(node.stats()["warnings"]) if each["subject"] == "seeds"]


def run_advised_command(node, text):
    _, *arguments = shlex.split(text.split("`")[1])
    assert run_command(node.url, *arguments)[::2] == (0, "")


def let_run(node, seconds):
    until = int(node.stats()["upTimeSecs"]) + seconds
    wait_until(lambda: int(node.stats()["upTimeSecs"]) >= until)


def test_put_lasts_through_a_rollout_and_a_new_pod_starts_with_its_newer_file(pods):
    nodes = [pods.start(number, A) for number in range(3)]
    assert run_command(nodes[0].url, "put", "flags/beta", "false", "--wait=all")[0] == 0
    for number in range(3):
        stop(nodes[number])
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


def test_nodes_without_managed_prefixes_get_the_flags_and_show_no_receipt(pods):
    old = [pods.start(number, A, is_managed=False) for number in range(2)]
    assert run_command(old[0].url, "put", "flags/by-hand", "on", "--wait=all")[0] == 0
    nodes = [*old, pods.start(2, A)]
    wait_for(nodes, A)
    with Client(old[1].url, timeout=30) as client, client.watch(prefix="") as watch:
        pods.mount(2, B)
        wait_for(nodes, B)
        client.put("end", "1")
        changes = [*iter(lambda: next(watch).key, "end")]
    assert sorted(filter(None, changes)) == ["flags/beta", "flags/new", "flags/old"]
    nodes.append(pods.start(3, A, is_managed=False))
    wait_for(nodes, B | {"end": "1"})
    wait_until(have_equal_stores(nodes, 3))
    assert run_command(old[0].url, "export")[1].endswith(b'{"end": true, "keys": 3}\n')


def test_previous_release_and_this_one_read_each_other_s_receipts(pods, tmp_path_factory):
    release = check_out(PREVIOUS_RELEASE, tmp_path_factory)
    nodes = [pods.start(0, A, release), pods.start(1, A)]
    for number, flags in ((1, B), (0, A | B)):
        pods.mount(number, flags)
        wait_for(nodes, flags)
        assert run_command(nodes[0].url, "put", "flags/beta", "kill", "--wait=all")[0] == 0
        pods.mount(1 - number, flags)
        wait_until(lambda: all("follow this pod's SEED_FILE" in node.stats()["notes"] for node in nodes))
        starting = pods.start(2, flags, release if number else ROOT)
        assert [flags_of(node) for node in (*nodes, starting)] == [flags | {"flags/beta": "kill"}] * 3
        stop(starting)


def served_by(node):
    answer = requests.post(f"{node.url}/ofrep/v1/evaluate/flags", json={}, timeout=10).json()
    return {flag["key"]: flag["value"] for flag in answer["flags"]}


@pytest.mark.parametrize("is_upgrade", [True, False], ids=["upgrade", "downgrade"])
def test_previous_release_and_this_one_agree_on_a_folder_with_comments(pods, tmp_path_factory, is_upgrade):
    def wait_until_settled(flags):
        wait_until(lambda: [*map(served_by, nodes)] == [flags] * 2 and have_equal_stores(nodes, 3)(), what=str(flags))
        fingerprint = nodes[0].stats()["fingerprint"]
        let_run(nodes[0], 3)  # each node looks at its folder at least twice
        assert [(served_by(node), node.stats()["fingerprint"]) for node in nodes] == [(flags, fingerprint)] * 2

    roots = [check_out(PREVIOUS_RELEASE, tmp_path_factory), ROOT][:: 1 if is_upgrade else -1]
    files = {"pay": b"false # until the audit", "beta": b'"On"', "limit": b"5 # per minute"}
    nodes = [pods.start(0, files, roots[0])]
    assert run_command(nodes[0].url, "put", "flags/limit", "7")[0] == 0
    nodes.append(pods.start(1, files, roots[1]))
    wait_until_settled({"pay": False, "beta": True, "limit": 7})
    for number in (1, 0):
        pods.mount(number, files | {"limit": b"6 # per minute"})
        wait_until(lambda: all(str(served_by(node)["limit"]).startswith("6") for node in nodes))
    let_run(nodes[0], 2)
    wait_until_settled({"pay": False, "beta": True, "limit": 6})
    assert sum(node.log.count("applied SEED_FILE") for node in nodes) == 1


def test_import_while_no_pod_manages_the_keys_warns_in_each_new_pod(pods):
    old = pods.start(0, A, is_managed=False)
    stop(pods.start(1, B))
    wait_for([old], B)
    assert run_command(old.url, "import", "--prune=flags/", "--wait=0", stdin=json.dumps(A).encode())[0] == 0
    nodes = [pods.start(number, B) for number in (1, 2)]
    wait_until(lambda: all(map(seed_warnings, nodes)))
    (warning,) = seed_warnings(nodes[1])
    assert warning.startswith("SEED_FILE differs from the map for 'flags/beta', 'flags/new', 'flags/old', and no other")
    wait_until(lambda: "managed keys differ from SEED_FILE" in nodes[1].log)
    run_advised_command(nodes[1], warning)
    wait_for([old, *nodes], B)
    wait_until(lambda: not any(map(seed_warnings, nodes)))


def test_put_beside_a_worker_without_managed_keys_gives_no_warning_in_a_rollout(pods):
    worker, first = pods.start(0, A, is_managed=False), pods.start(1, A)
    wait_until(lambda: "seedUnverified" not in first.stats())
    assert run_command(worker.url, "put", "flags/beta", "kill", "--wait=all")[0] == 0
    second = pods.start(2, A)
    wait_until(lambda: "seedUnverified" not in second.stats())
    assert (flags_of(second), seed_warnings(second)) == (A | {"flags/beta": "kill"}, [])


def test_backup_overrides_managed_keys_only_with_a_warning_that_restores_them(pods, tmp_path):
    nodes = [pods.start(number, B | {"session": "seeded"}) for number in range(3)]
    records = [{"Key": key, "value": value} for key, value in (A | {"session": "ann"}).items()]
    lines = [{"format": "gossipcar-export", "version": 1}, *records, {"end": True, "keys": 3}]
    (backup := tmp_path / "backup").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    result = run_command(nodes[0].url, "import", str(backup), "--skip-existing")
    assert result == (0, b"imported 1 key; left 2 keys under MANAGED_PREFIXES alone\n", "")
    assert run_command(nodes[0].url, "import", str(backup), "--skip-existing", "--prune=flags/")[0] == 0
    assert [*map(flags_of, nodes)] == [B | {"session": "ann"}] * 3

    status, output, error = run_command(nodes[0].url, "import", str(backup))
    assert (status, output, flags_of(nodes[2])) == (0, b"imported 3 keys\n", B | A | {"session": "ann"})
    (warning,) = [line for line in error.splitlines() if "has overridden 2 keys under MANAGED_PREFIXES" in line]
    run_advised_command(nodes[0], warning)
    assert [*map(flags_of, nodes)] == [B | {"session": "ann"}] * 3
