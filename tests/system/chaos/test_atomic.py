"""Pods race for the same keys through rollouts, kills and partitions: no double winner, and no lost `HSET`.

In rollouts and kills they also increment a counter, which is folded meanwhile, and must stay exact.
"""

import itertools
import random
import socket
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress

import pytest

from tests.support.netns.network import PEER_PORT, Network
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import Client

pytestmark = pytest.mark.alone

HOSTS, PODS, REDIS_PORT = 6, 3, 6379
ROUND_SECONDS = 0.02
"""All pods start a round at the same moment. In it, each tries to win the round's job, and adds a field to a hash."""
ROUNDS_PER_HASH = 100


class Pod:
    """A node, and an application that races on its Redis port until the pod ends."""

    def __init__(self, race, host):
        self.race, self.host = race, host
        network = race.network
        environ = {"SERVICE_DNS_NAME": "gossip", "MY_POD_IP": network.address(host), **race.environ}
        self.node = RunningNode(
            f"--redis-port={REDIS_PORT}",
            environ=environ,
            prefix=network.command_prefix(host),
            client_port=80,
            peer_port=PEER_PORT,
        )
        self.is_stopping = False
        self.thread = threading.Thread(target=self._run, daemon=True)

    def connect(self):
        with self.race.network.at(self.host), socket.create_connection(("127.0.0.1", REDIS_PORT), 20) as connection:
            return Client(connection.makefile("rwb"))

    def wait_until_ready(self):
        client = self.connect()
        with client.stream:
            wait_until(lambda: client.ask("EXISTS", "ready") == 0, 60, "a pod with a copy of the map")

    def _run(self):
        race, client = self.race, self.connect()
        with suppress(OSError), client.stream:
            while not self.is_stopping:
                number = race.enter_next_round(self.host)
                if len(race.entrants[number]) < 2:  # on a slow machine, the other pods are still in an earlier round
                    continue
                job, key, field = f"job:{number}", f"hash:{number // ROUNDS_PER_HASH}", f"{next(race.numbers)}"
                won, added = client.ask("SET", job, self.host, "NX", "EX", 3600), client.ask("HSET", key, field, "x")
                if "" in (won, added):  # the node was killed
                    return
                race.replies += [(job, won), ((key, field), added)]
                if race.has_counter:
                    race.increments.append(client.ask("INCR", "counter"))

    def stop_application(self):
        self.is_stopping = True
        self.thread.join()


class Race:
    """Three pods behind a DNS cache, and the replies that their applications have got."""

    def __init__(self, network, environ, operations, has_counter):
        self.network, self.environ, self._operations, self.has_counter = network, environ, operations, has_counter
        self.numbers, self._hosts = itertools.count(), itertools.cycle(range(HOSTS))
        self.replies, self.increments, self.pods = [], [], []
        self.entrants = defaultdict(set)
        """The hosts that have waited for the start of a round, by the round's number."""

    def start(self):
        self.network.dns.run(hosts=self.network.records(*range(PODS)), ttl=5)
        for _ in range(PODS):
            self.pods.append(Pod(self, next(self._hosts)))
        for pod in self.pods:
            pod.wait_until_ready()
        for pod in self.pods:
            pod.thread.start()

    def enter_next_round(self, host):
        """Waits for the start of the next round, and returns its number."""
        number = int(time.monotonic() / ROUND_SECONDS) + 1
        self.entrants[number].add(host)
        time.sleep(max(0, number * ROUND_SECONDS - time.monotonic()))
        return number

    @property
    def is_over(self):
        return len(self.replies) >= self._operations

    def go_on(self, operations=150):
        """Waits until the applications have got this many further replies."""
        target = len(self.replies) + operations
        wait_until(lambda: len(self.replies) >= target, 60, "more replies")

    def _add(self, host):
        self.pods.append(pod := Pod(self, host))
        pod.wait_until_ready()
        pod.thread.start()

    def replace_oldest_pod(self):
        host = next(host for host in self._hosts if all(pod.host != host for pod in self.pods))
        self.network.dns.hosts(*self.network.records(host, *(pod.host for pod in self.pods)))
        self._add(host)
        self.go_on()
        old = self.pods[0]
        old.stop_application()
        old.node.process.terminate()
        assert old.node.process.wait(27) == 0
        self.pods.pop(0).node.kill()
        self.network.dns.hosts(*self.network.records(*(pod.host for pod in self.pods)))
        self.go_on()

    def kill_and_restart(self, rng):
        pod = self.pods.pop(rng.randrange(PODS))
        pod.node.kill()
        pod.thread.join()
        self.go_on(50)
        self._add(pod.host)
        self.go_on()

    def cut_off(self, rng):
        """Isolates one pod until the others have done 400 operations without it, and it has refused one."""
        lone = rng.choice(self.pods)
        others = [f"-s {self.network.address(pod.host)}" for pod in self.pods if pod is not lone]
        self.network.drop(lone.host, *others)
        since = len(self.replies)
        self.go_on(400)
        wait_until(lambda: any("NOREPLICAS" in str(reply) for _, reply in self.replies[since:]), 60, "a refusal")
        self.network.drop(lone.host)
        self.go_on()

    def check(self):
        """Stops the applications, and asserts the promises. Returns the error replies by their code."""
        for pod in self.pods:
            pod.stop_application()
        winners = Counter(job for job, reply in self.replies if reply == "+OK")
        assert [job for job, count in winners.items() if count > 1] == []
        assert sum(reply is None for _, reply in self.replies) > len(winners) / 3, "too few jobs were contested"

        acked = {name for name, reply in self.replies if reply == 1}
        clients = [pod.connect() for pod in self.pods]

        def missing():
            keys = {key for key, _ in acked}
            stored = [{(key, field.decode()) for key in keys for field in each.ask("HKEYS", key)} for each in clients]
            return acked - set.intersection(*stored)

        with suppress(AssertionError):
            wait_until(lambda: not missing(), 20)
        assert missing() == set()
        for client in clients:
            client.stream.close()
        errors = Counter(reply.split()[0] for _, reply in self.replies if str(reply).startswith("-"))
        print(f"{len(self.replies)} operations, {len(winners)} jobs won, {len(acked)} fields; errors: {dict(errors)}")
        return errors

    def has_folded(self):
        return any("folded the shards" in pod.node.log for pod in self.pods)

    def check_counter(self):
        """Asserts that no number was given twice, and that each increment with a reply counts once at each pod."""
        numbers = [reply for reply in self.increments if isinstance(reply, int)]
        assert [number for number, count in Counter(numbers).items() if count > 1] == []
        for pod in self.pods:
            with (client := pod.connect()).stream:
                assert len(numbers) <= client.ask("INCRBY", "counter", 0) <= len(self.increments)
        print(f"{len(numbers)} of {len(self.increments)} increments got a number")


@pytest.fixture
def start_race(tmp_path, request):
    """Returns a function that starts a race of 1,500 operations, or of 10,000 in the full run."""
    races = []

    def start(has_counter=False, **environ):
        operations = 10_000 if request.config.getoption("--full") else 1_500
        races.append(race := Race(network, environ, operations, has_counter))
        race.start()
        return race

    with Network(tmp_path, hosts=HOSTS) as network:
        yield start
        for race in races:
            for pod in race.pods:
                pod.node.kill()


@pytest.mark.ordinary_cases("with a secret")
@pytest.mark.parametrize("has_secret", [False, True], ids=["default settings", "with a secret"])
def test_rollouts_and_kills(start_race, tmp_path, has_secret):
    secret = tmp_path / "secret"
    secret.write_text("0123456789abcdef" * 4)
    environ = {"PEER_SECRET_FILE": str(secret)} if has_secret else {}
    race, rng = start_race(has_counter=True, **environ), random.Random(1)

    def replace_two_pods():
        race.replace_oldest_pod()
        race.kill_and_restart(rng)

    replace_two_pods()
    replace_two_pods()
    wait_until(race.has_folded, 60, "the fold of the four former pods' shards")
    race.go_on()
    while not race.is_over:
        replace_two_pods()
    assert race.check().total() <= len(race.replies) / 100
    race.check_counter()


def test_partitions_and_kills_with_majority(start_race):
    race, rng = start_race(REDIS_WAIT="majority"), random.Random(1)
    while not race.is_over:
        race.cut_off(rng)
        race.kill_and_restart(rng)
    assert race.check()["-NOREPLICAS"] > 0
