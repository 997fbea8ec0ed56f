"""On real nodes, partitions undo no log-out and lose no member. Nodes of the last release pass the marks on."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
import requests

from tests.support.cluster import are_in_sync, start_node
from tests.support.gate import Gate
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected

pytestmark = pytest.mark.independent

PARTITIONS = 3
COMMANDS_PER_PHASE = 30


@contextmanager
def three_nodes(folder, roots):
    """Yields the nodes, a client of each, and the gate that cuts the first node off."""
    (folder / "secret").write_text("a secret that all pods share")
    first, second, third = ports = free_ports(3)
    with ExitStack() as stack:
        gate = stack.enter_context(Gate())
        peers = [gate.proxy(second), gate.proxy(third)], [gate.proxy(first), third], [gate.proxy(first), second]
        flags = f"--peer-secret-file={folder}/secret", "--redis-port=0"
        nodes = [stack.enter_context(start_node(*each, *flags)) for each in zip(ports, peers, roots, strict=True)]
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes))
        yield nodes, [stack.enter_context(connected(node.redis_port)) for node in nodes], gate
        assert [node.log for node in nodes if "Traceback" in node.log] == []


def metric(node, name):
    lines = requests.get(f"http://127.0.0.1:{node.peer_port}/metrics", timeout=20).text.splitlines()
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith(name))


class Roamer:
    """A user who adds and removes members of three collections, each time at some pod."""

    def __init__(self, name, nodes):
        self._name, self._nodes, self._rng = name, nodes, random.Random(name)
        self.members = {"set": set(), "hash": set(), "zset": set()}
        self.unknown = set()
        """The members whose command got an error."""
        self.commands = 0

    def run(self, stop):
        with ExitStack() as stack:
            clients = [stack.enter_context(connected(node.redis_port)) for node in self._nodes]
            for number in itertools.takewhile(lambda _: not stop.wait(0.01), itertools.count()):
                self._change(self._rng.choice(clients), self._rng.choice([*self.members]), f"{self._name}{number}")
                self.commands += 1

    def _change(self, client, key, new):
        members = self.members[key]
        if members and self._rng.random() < 0.3:
            name = self._rng.choice(sorted(members))
            command = [{"set": "SREM", "hash": "HDEL", "zset": "ZREM"}[key], key, name]
        else:
            name = new
            command = {"set": ["SADD", key, new], "hash": ["HSET", key, new, 1], "zset": ["ZADD", key, 1, new]}[key]
        members ^= {name}
        if not isinstance(client.ask(*command), int):
            self.unknown.add(name)


def members_at(client):
    replies = client.pipeline([["SMEMBERS", "set"], ["HKEYS", "hash"], ["ZRANGE", "zset", 0, -1]])
    return {key: {*map(bytes.decode, reply)} for key, reply in zip(("set", "hash", "zset"), replies, strict=True)}


def test_repeated_partitions_lose_no_member_and_undo_no_log_out(tmp_path):
    with three_nodes(tmp_path, [ROOT] * 3) as (nodes, clients, gate), ThreadPoolExecutor() as threads:
        stop, users, sessions = threading.Event(), [Roamer(name, nodes) for name in "xy"], []
        runs = [threads.submit(user.run, stop) for user in users]

        def let_users_work():
            goal = sum(user.commands for user in users) + COMMANDS_PER_PHASE
            wait_until(lambda: sum(user.commands for user in users) >= goal, 120, "the users' commands")

        try:
            for number in range(PARTITIONS):
                pairs = {f"session:{number}a": clients[:2], f"session:{number}b": clients[1::-1]}
                sessions += pairs
                for key in pairs:
                    clients[2].ask("SETEX", key, 900, "ann")
                wait_until(lambda pairs=pairs: all(client.ask("EXISTS", *pairs) == 2 for client in clients), 60)
                let_users_work()
                with gate.closed():
                    for key, (user, thief) in pairs.items():
                        assert (user.ask("DEL", key), thief.ask("GET", key)) == (1, b"ann")
                        thief.ask("SETEX", key, 900, "ann, with a cart")
                    let_users_work()
            let_users_work()
        finally:
            stop.set()
        for run in runs:
            run.result()
        wait_until(lambda: not any(metric(node, "gossipcar_member_logs") for node in nodes) and are_in_sync(nodes), 120)

        unknown = users[0].unknown | users[1].unknown
        expected = {key: (members | users[1].members[key]) - unknown for key, members in users[0].members.items()}
        for client in clients:
            assert {key: members - unknown for key, members in members_at(client).items()} == expected
            assert client.ask("EXISTS", *sessions) == 0
        assert len(unknown) < COMMANDS_PER_PHASE
        assert sum(metric(node, 'gossipcar_lifts_total{rule="collection"}') for node in nodes) > 0


def session_and_set(client):
    return client.ask("GET", "session:ann"), {*client.ask("SMEMBERS", "set")}


def test_node_of_the_last_release_passes_births_and_logs_on_and_stays_calm(tmp_path, tmp_path_factory):
    roots = ROOT, check_out(PREVIOUS_RELEASE, tmp_path_factory), ROOT
    with three_nodes(tmp_path, roots) as (nodes, (cut_off, old, new), gate):
        old.pipeline([["SETEX", "session:ann", 900, "ann"], ["SADD", "set", "kept", "removed"]])
        wait_until(lambda: are_in_sync(nodes))
        with gate.closed():
            wait_until(lambda: [node.stats()["failingPeers"].count(":") for node in nodes] == [2, 1, 1], 90)
            cut_off.pipeline([["DEL", "session:ann"], ["SADD", "set", "first"], ["SREM", "set", "removed"]])
            new.pipeline([["SETEX", "session:ann", 900, "cart"], ["SADD", "set", "second"]])
            wait_until(lambda: (old.ask("GET", "session:ann"), old.ask("SCARD", "set")) == (b"cart", 3))
            assert old.ask("EXPIRE", "session:ann", 500) == 1
            nodes.pop().process.kill()
        for client in cut_off, old:
            expected = None, {b"first", b"kept", b"second"}
            wait_until(lambda client=client, expected=expected: session_and_set(client) == expected, 90)

        old.pipeline([["SETEX", "session:ann", 900, "again"], ["SADD", "set", "third"]])
        wait_until(lambda: session_and_set(cut_off) == (b"again", {b"first", b"kept", b"second", b"third"}))
        lifts, syncs = metric(nodes[0], "gossipcar_lifts"), metric(nodes[0], "gossipcar_exchanges_answered")
        wait_until(lambda: metric(nodes[0], "gossipcar_exchanges_answered") >= syncs + 3, 60)
        assert (metric(nodes[0], "gossipcar_lifts"), lifts) == (2, 2)
        assert len({node.stats()["fingerprint"] for node in nodes}) == 1
