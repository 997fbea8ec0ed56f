"""Flags in a cluster with a peer secret, also beside the previous release."""

import json

import pytest
import redis

from gossip.client import Client
from tests.support.cluster import cluster, have_equal_stores, start_node
from tests.support.commands import run_command
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out


@pytest.fixture(scope="module")
def old_root(tmp_path_factory):
    return check_out(PREVIOUS_RELEASE, tmp_path_factory)


@pytest.fixture
def options(tmp_path):
    (tmp_path / "secret").write_text("0123456789abcdef" * 2)
    return [f"--peer-secret-file={tmp_path}/secret", "--max-store-bytes=100000"]


def import_flags(node, flags, *options):
    return run_command(node.url, "import", *options, stdin=json.dumps(flags).encode())


def fill(node):
    size = 2**16
    while size:
        node.put(f"filler/{size}", bytes(size))
        size //= 2
    while node.put("filler/65536", bytes(2**16 + size)) != 507:
        size += 1


def test_flags_of_a_full_map_can_grow(options):
    names = [f"flags/{number}" for number in range(300)]
    with cluster([[*options, "--redis-port=0"]] * 3) as nodes:
        assert import_flags(nodes[0], dict.fromkeys(names, "on"))[0] == 0
        fill(nodes[0])
        wait_until(have_equal_stores(nodes, int(nodes[0].stats()["entries"])))
        assert import_flags(nodes[0], dict.fromkeys(names, "off")) == (0, b"imported 300 keys\n", "")
        with Client(nodes[1].url, timeout=30) as client, redis.Redis(port=nodes[2].redis_port) as connection:
            client.put("flags/1", "false")
            assert connection.set("flags/2", "false")
            assert connection.set("flags/3", "false", xx=True)
        expected = b"flags/0=off\nflags/1=false\nflags/2=false\nflags/3=false\n"
        wait_until(lambda: [node.get(*names[:4]) for node in nodes] == [expected] * 3)
        assert [node.put("a", b"") for node in nodes] == [507] * 3


def test_map_that_uses_the_reserve_passes_to_an_old_successor_and_back(options, old_root):
    ports, options = free_ports(3), [*options, "--wait-for-successor=on", "--stop-seconds=120"]

    def hand_over(node, successor):
        wait_until(successor.is_ready)
        assert node.process.wait(timeout=30) == 0
        assert (run_command(successor.url, "export"), successor.stats()["incompleteBecause"]) == (export, "")

    def stop(node):
        node.process.terminate()
        wait_until(lambda: "waiting for a successor" in node.log)

    with start_node(ports[0], ports[:2], ROOT, *options) as first:
        wait_until(first.is_ready)
        first.put("flags/a", b"on")
        fill(first)
        assert first.put("flags/a", b"x" * 6000) == 204
        export = run_command(first.url, "export")
        stop(first)
        with start_node(ports[1], ports, old_root, *options, "--bootstrap-policy=strict") as second:
            hand_over(first, second)
            stop(second)
            with start_node(ports[2], ports[1:], ROOT, *options, "--bootstrap-policy=strict") as third:
                hand_over(second, third)


@pytest.mark.parametrize("is_old", [False, True])
def test_pruned_flag_stays_absent_beside_the_old_file_and_can_be_added_again(is_old, options, old_root, tmp_path):
    def flags():
        return {node.get("flags/a", "flags/new") for node in nodes}

    before = {"flags/a": "on", "flags/new": "on"}
    (tmp_path / "old.json").write_text(json.dumps(before))
    with cluster([options] * 3, root=old_root if is_old else ROOT) as nodes:
        import_flags(nodes[0], before)
        pruned = import_flags(nodes[1], {"flags/a": "off"}, "--prune=flags/")
        assert (pruned, flags()) == ((0, b"imported 1 key; pruned 1 key\n", ""), {b"flags/a=off\n"})
        nodes.append(start_node(0, [nodes[0].peer_port], ROOT, *options, f"--seed-file={tmp_path}/old.json"))
        wait_until(nodes[3].is_ready)
        assert flags() == {b"flags/a=off\n"}
        assert import_flags(nodes[2], before, "--prune=flags/") == (0, b"imported 2 keys; pruned 0 keys\n", "")
        wait_until(lambda: flags() == {b"flags/a=on\nflags/new=on\n"})
