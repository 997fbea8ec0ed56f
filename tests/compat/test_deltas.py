"""Changes to a large set, in a cluster with a node of an earlier release."""

import random
import re
from contextlib import ExitStack

import requests

from tests.support.cluster import have_equal_stores, peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out, releases_before, releases_to_test
from tests.support.resp import connected

MEMBERS = [random.Random(number).randbytes(18).hex() for number in range(3_000)]


def pytest_generate_tests(metafunc):
    metafunc.parametrize("version", releases_to_test(metafunc.config, before="0.9.0"))


def received_bytes(node):
    metrics = requests.get(f"{node.health_url}/metrics", timeout=10).text
    return float(re.search(r"^gossipcar_peer_received_bytes_total\S* (\S+)$", metrics, re.MULTILINE)[1])


def test_earlier_release_gets_whole_values_while_others_get_deltas(version, tmp_path, tmp_path_factory):
    has_sets, ports = version not in releases_before("0.6.0"), free_ports(3)
    (tmp_path / "secret").write_text("a secret of 25 bytes here")
    flags = [peers_flag(ports), *[f"--peer-secret-file={tmp_path}/secret"] * (version != "0.2.0")]
    with ExitStack() as stack:

        def start(at, *own_flags, root=ROOT):
            return stack.enter_context(RunningNode(*flags, *own_flags, root=root, peer_port=ports[at]))

        old = start(0, *["--redis-port=0"] * has_sets, root=check_out(version, tmp_path_factory))
        writer, peer = start(1, "--redis-port=0"), start(2, "--redis-port=0")
        wait_until(lambda: acks_of_write(writer) == "2")
        client, reader = (stack.enter_context(connected(node.redis_port)) for node in (writer, peer))
        assert client.ask("SADD", "set", *MEMBERS) == 3_000
        wait_until(lambda: reader.ask("SCARD", "set") == 3_000)

        sizes = []
        for number in range(9):
            before = received_bytes(peer)
            assert [client.ask("SADD", "set", number), client.ask("EXPIRE", "set", 600 + number)] == [1, 1]
            sizes.append(received_bytes(peer) - before)
        assert min(sizes) < 3_000  # a sync may bring the whole value meanwhile

        if has_sets:
            with connected(old.redis_port) as old_client:
                wait_until(lambda: old_client.ask("SCARD", "set") == 3_009)
                assert old_client.ask("SADD", "set", "from the old node") == 1
        assert client.ask("SADD", "set", "last") == 1
        wait_until(lambda: reader.ask("SCARD", "set") == 3_010 + has_sets)
        wait_until(have_equal_stores([old, writer, peer], 2))


def acks_of_write(node):
    return requests.put(f"{node.url}/map?k=probe&wait=2", b"v", timeout=60).headers["Gossip-Confirmed"]
