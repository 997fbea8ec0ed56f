"""The servers that benchmarks measure: clusters of real nodes, Redis, and memcached.

Each server is a process on this machine, with free ports. Leaving the server's `with` block stops the process. As in
the install, nodes have a peer secret, and find their peers by name.
"""

import re
import secrets
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import requests

from bench.load import BadReply, Connection, Workload
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import server_process
from tests.support.releases import RELEASES

SETTLE_SECONDS = 120
"""Time limit for a cluster to form, and for its nodes to catch up with a run's writes."""

_UNACKED_WRITES = re.compile(r"^gossipcar_writes_unacked_total\S* (\S+)$", re.MULTILINE)


class Service:
    """Server processes that hold one data set. Closed-loop clients connect to the first process."""

    def __init__(self, pids: list[int], ports: dict[str, list[int]]) -> None:
        self.pids = pids
        self.ports = ports
        """For each protocol, the ports of the processes that accept clients."""

    def prepare(self, workload: Workload) -> None:
        """Runs a workload's setup, and returns when all processes have its writes."""
        for number, port in enumerate(self.ports[workload.protocol]):
            with Connection(port, workload) as connection:
                for exchange in *workload.setup_of_each_node, *(() if number else workload.setup):
                    connection.exchange(exchange)
        self.wait_until_replicated()

    def wait_until_replicated(self) -> None:
        """Returns when all processes have all writes. Only a cluster of nodes needs to wait."""

    def unacked_writes(self) -> float:
        """Returns the number of writes that were reported as successful although too few peers acked them."""
        return 0

    @contextmanager
    def demanding_acks(self) -> Iterator[None]:
        """Raises `BadReply` if a write in the `with` block got too few acks, because it then seems too cheap."""
        before = self.unacked_writes()
        yield
        if unacked := self.unacked_writes() - before:
            raise BadReply(f"{unacked:.0f} writes got too few acks in time")


class Cluster(Service):
    """Nodes that list each other as peers."""

    def __init__(self, nodes: list[RunningNode]) -> None:
        ports = {
            "http": [node.client_port for node in nodes],
            "redis": [node.redis_port for node in nodes],
            "memcached": [node.memcached_port for node in nodes],
        }
        super().__init__([node.process.pid for node in nodes], ports)
        self.nodes = nodes

    def wait_until_replicated(self) -> None:
        """Returns when the stores of all nodes have the same fingerprint."""

        def have_same_fingerprint() -> bool:
            fingerprint = self.nodes[0].stats()["fingerprint"]
            return all(node.stats()["fingerprint"] == fingerprint for node in self.nodes[1:])

        # Each poll costs the nodes CPU time that counts towards the run, so polls are infrequent.
        wait_until(have_same_fingerprint, SETTLE_SECONDS, what="all nodes to catch up", pause=0.1)

    def unacked_writes(self) -> float:
        """Returns the number of writes that timed out waiting for acks; 0 if the nodes lack that metric."""
        metrics = "".join(requests.get(f"{node.health_url}/metrics", timeout=10).text for node in self.nodes)
        return sum(float(count) for count in _UNACKED_WRITES.findall(metrics))

    def wait_until_formed(self, writers: int) -> None:
        """Returns when all nodes are ready, and each of the first `writers` nodes gets acks from all other nodes.

        Before that, a write with `wait=all` would wait for fewer peers, and seem faster than it is.
        """

        def is_ready(node: RunningNode) -> bool:
            return requests.get(f"{node.health_url}/readyz", timeout=10).ok

        def is_acked_by_all(node: RunningNode) -> bool:
            response = requests.put(f"{node.url}/map/probe?wait=all", data=b"v", timeout=10)
            return response.headers.get("Gossip-Confirmed") == str(len(self.nodes) - 1)

        wait_until(lambda: all(map(is_ready, self.nodes)), SETTLE_SECONDS, what="all nodes to be ready", pause=0.2)
        if len(self.nodes) > 1:
            writing = self.nodes[:writers]
            wait_until(lambda: all(map(is_acked_by_all, writing)), SETTLE_SECONDS, "acks of all peers", pause=0.2)


@contextmanager
def secret_file() -> Iterator[Path]:
    """Yields a file with a new peer secret, in a temporary folder of its own."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "secret"
        path.write_text(secrets.token_hex(32))
        yield path


@contextmanager
def cluster(
    size: int,
    *flags: str,
    root: Path = ROOT,
    has_secret: bool = True,
    has_tls: bool = False,
    route: Callable[[int], int] = lambda port: port,
) -> Iterator[Cluster]:
    """Runs `size` nodes from the code in `root`, with the Redis port open, and with the given flags.

    For a node's peer port, `route` returns the port at which the other nodes reach it.
    """
    ports = free_ports(size)
    routes = {port: route(port) for port in ports}
    with ExitStack() as stack:
        secret = stack.enter_context(secret_file())
        if has_secret:
            flags = (f"--peer-secret-file={secret}", *flags)
        if has_tls:
            from tests.support.authority import Authority  # needs trustme, which the other benchmarks don't

            authority = Authority(secret.parent)
            authority.issue()
            flags = (*authority.flags(), "--health-port=0", *flags)
        nodes = []
        for port in ports:
            peers = ",".join(f"localhost:{peer if peer == port else routes[peer]}" for peer in ports)
            own_flags = ["--redis-port=0", f"--peers={peers}"] if size > 1 else ["--redis-port=0"]
            node = RunningNode(*own_flags, *flags, peer_port=port, root=root)
            nodes.append(stack.enter_context(node))
        running = Cluster(nodes)
        running.wait_until_formed(writers=size)
        yield running


@contextmanager
def clusters_of(roots: Sequence[Path], size: int, *flags: str, **options: object) -> Iterator[list[Cluster]]:
    """Runs a `cluster` from the code in each of the `roots`."""
    with ExitStack() as stack:
        yield [stack.enter_context(cluster(size, *flags, root=root, **options)) for root in roots]


def find_code(version: str, scratch: Path) -> Path:
    """Returns the folder with a version's code: `version` if that is a folder, else `scratch` with the code.

    `version` may be a git revision, or a release such as `0.16.0`, which needs no tag.
    """
    if (Path(version) / "gossipcar.py").is_file():
        return Path(version).resolve()
    revision = RELEASES.get(version.removeprefix("v"), version)
    command = ["git", "-C", str(ROOT), "archive", revision, "gossipcar.py", "gossip"]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        reason = archive.stderr.decode().strip()
        raise SystemExit(f"{version!r} is no folder with gossipcar.py, no release and no git revision ({reason})")
    subprocess.run(["tar", "-x", "-C", str(scratch)], input=archive.stdout, check=True)
    return scratch


@contextmanager
def redis() -> Iterator[Service]:
    """Runs `redis-server` without persistence. It sends a new replica its data without the usual delay."""
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory() as folder:  # A replica saves the primary's snapshot.
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", folder, "--save", ""]
        with server_process([*command, "--repl-diskless-sync-delay", "0"], port) as pid:
            yield Service([pid], {"redis": [port]})


@contextmanager
def memcached(megabytes: int = 64) -> Iterator[Service]:
    """Runs `memcached` with one worker thread and this much memory for items."""
    (port,) = free_ports(1)
    command = ["memcached", "-l", "127.0.0.1", "-p", str(port), "-m", str(megabytes), "-t", "1", "-u", "nobody"]
    with server_process(command, port) as pid:
        yield Service([pid], {"memcached": [port]})
