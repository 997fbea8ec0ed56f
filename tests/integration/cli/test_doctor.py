"""The doctor: before a node starts, beside a running node, and when peers cannot be used."""

import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from tests.support.authority import Authority
from tests.support.clock import SteppedClock
from tests.support.cluster import cluster, peers_flag
from tests.support.commands import COMMAND, DoctorReport, doctor, doctor_process, run
from tests.support.fakes import TinyServer, answering
from tests.support.messages import Like
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected


@pytest.fixture(scope="module")
def pair() -> Iterator[list[RunningNode]]:
    """Two nodes with the same data."""
    ports = free_ports(4)
    flags = f"--peers=127.0.0.1:{ports[2]},127.0.0.1:{ports[3]}", "--gossip-interval=0.1", "--peer-host=127.0.0.1"
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(RunningNode(*flags, client_port=client, peer_port=peer))
            for client, peer in zip(ports[:2], ports[2:], strict=True)
        ]
        nodes[0].put("a", b"1")
        wait_until(lambda: all(requests.get(f"{n.url}/peers", timeout=5).json()["inSync"] == 1 for n in nodes))
        yield nodes


def flags_of(node: RunningNode) -> list[str]:
    return [f"--client-port={node.client_port}", f"--peer-port={node.peer_port}"]


def test_healthy_cluster_has_only_ok_findings(pair: list[RunningNode]) -> None:
    node, other = pair
    peers = f"--peers=127.0.0.1:{node.peer_port},127.0.0.1:{other.peer_port}"
    report = doctor(*flags_of(node), peers, "--peer-host=127.0.0.1")
    assert (report.status, report.errors, report.lines[-1]) == (0, "", "nothing is wrong")
    assert {line.split()[0] for line in report.lines[:-1]} == {"ok"}
    for subject, text in {
        "settings": "CLIENT_PORT, PEER_HOST, PEER_PORT, PEERS set, ... 'gossipcar'",
        f"CLIENT_PORT {node.client_port}": f"a node runs here, at {node.url}",
        f"PEER_PORT {node.peer_port}": "a node of this cluster runs here",
        "REDIS_PORT": "off, ... REDIS_PORT=6379, ... `redis`",
        "sync": "... in sync with 1 of 1 peers",
    }.items():
        assert report.about(subject) == [Like(f"ok {subject}: {text}")]
    assert report.about(f"peer 127.0.0.1:{node.peer_port}") == []
    (line,) = report.about(f"peer 127.0.0.1:{other.peer_port}")
    timing = r".* in [\d.]+ ms, .* differs by [\d.]+ ms"
    assert re.fullmatch(rf"ok .*: a node of this cluster; {timing}", line)


@pytest.mark.parametrize("security", ["secret", "TLS"])
def test_doctor_names_the_peer_with_other_settings_and_a_wait_for_too_many(security: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    authority.issue()
    credentials = secret(tmp_path) if security == "secret" else [*authority.flags(), "--health-port=0"]
    usual = [*credentials, "--redis-port=0", "--redis-wait=3"]
    worker = [*credentials, "--max-store-bytes=1Mi", "--my-pod-name=worker"]
    with cluster([usual, [*usual, "--max-store-bytes=65536Ki"], worker]) as nodes:
        with connected(nodes[0].redis_port) as client:
            client.ask("SET", "a", 1)
        # The doctor gets none of the shared settings: those of the running node count.
        report = doctor(*flags_of(nodes[0]), *credentials, peers_flag([node.peer_port for node in nodes]))
    assert report.about("settings")[1:] == [
        Like(
            f"warning settings: ... worker at 127.0.0.1:{nodes[2].peer_port} has MAX_STORE_BYTES=1Mi, ... "
            "64Mi: ... evicts ..."
        )
    ]
    assert report.about("REDIS_WAIT") == [Like("warning REDIS_WAIT: ... 3 peers, ... has 2, ... REDIS_WAIT=all ...")]
    assert report.about("acks")[0].endswith("while no pod starts or stops, check REDIS_WAIT")
    assert report.status == 0


def bare_doctor(*flags: str, **environ: str) -> DoctorReport:
    status, output, errors = run(["doctor", *flags], environ)
    return DoctorReport(status, output.decode().splitlines(), errors)


def test_url_names_the_node_and_settings_come_before_the_variable(pair: list[RunningNode]) -> None:
    node, nowhere = pair[0], f"http://127.0.0.1:{free_ports(1)[0]}"
    for report in (
        bare_doctor("--url", node.url, GOSSIPCAR_URL=nowhere, CLIENT_PORT="1"),
        bare_doctor(GOSSIPCAR_URL=node.url),
    ):
        assert (report.status, report.lines[-1]) == (0, "nothing is wrong")
        assert report.about("sync") == [Like("ok sync: ... with 1 of 1 peers")]
        assert report.about("not checked")[0].endswith("with its settings")
    for report in (
        bare_doctor(*flags_of(node), GOSSIPCAR_URL=nowhere),
        bare_doctor(CLIENT_PORT=str(node.client_port), GOSSIPCAR_URL=nowhere),
    ):
        assert (report.status, len(report.about("sync")), len(report.about("GOSSIPCAR_URL"))) == (0, 1, 1)
    assert bare_doctor("--url", nowhere).status == 1
    assert bare_doctor("--url", node.url, "--peers=a:1") == (
        2, [], Like("gossipcar: give either --url, ... --peers")
    )  # fmt: skip
    assert bare_doctor("--url", "ftp://a").status == 2


@pytest.mark.parametrize(("scheme", "token_file"), [("http", ""), ("redis", ""), ("http", "missing")])
def test_variable_that_leads_to_no_node_is_only_a_warning(scheme: str, token_file: str) -> None:
    report = bare_doctor(GOSSIPCAR_URL=f"{scheme}://127.0.0.1:{free_ports(1)[0]}", GOSSIPCAR_TOKEN_FILE=token_file)
    assert (report.status, report.lines[-1]) == (0, "1 warning")
    assert report.about("node")[0].startswith("warning node: nothing was checked: ")


def test_killed_peer_is_named_without_the_other_flags_of_the_node() -> None:
    with cluster([["--my-pod-name=first"], ["--my-pod-name=second"]]) as (node, peer):
        wait_until(lambda: "second" in requests.get(f"{node.url}/peers", timeout=5).text)
        peer.kill()
        wait_until(lambda: node.stats()["failingPeers"])
        report = bare_doctor(f"--client-port={node.client_port}", f"--peer-port={free_ports(1)[0]}")
    assert report.about("sync") == [
        Like(f"warning sync: ... 1 of 1 peers (second at 127.0.0.1:{peer.peer_port}): ... #is-a-peer-failing")
    ]
    assert report.status == 1


def test_list_of_peers_of_which_none_answers_is_wrong_at_once() -> None:
    peers = peers_flag(free_ports(1))
    with RunningNode(peers) as node:
        report = doctor(*flags_of(node), peers)
    assert (report.status, sum("nothing listens there" in line for line in report.lines)) == (1, 1)


def test_doctor_names_drifted_flags_and_unevictable_prefixes(tmp_path: Path) -> None:
    (tmp_path / "flags.json").write_text('{"flags/a": 1}')
    flags = f"--seed-file={tmp_path}/flags.json", "--cache-prefixes=cache/", "--max-store-bytes=100k"
    with RunningNode(*flags, "--my-pod-name=shop-1") as node:
        wait_until(node.is_ready)
        assert (node.put("flags/a", b"1"), node.put("views/1", bytes(50_000))) == (204, 201)
        (tmp_path / "new.json").write_text('{"flags/a": 2}')
        (tmp_path / "new.json").replace(tmp_path / "flags.json")
        wait_until(lambda: "SEED_FILE" in node.stats()["warnings"])
        report = bare_doctor("--url", node.url)
    assert "SEED_FILE differs from the map for 'flags/a' (written by 'shop-1' at 20" in report.about("seeds")[0]
    assert "are unevictable: 'views/' with 50%; " in report.about("unevictable")[0]
    assert report.status == 0


def test_doctor_goes_on_to_node_and_peers_after_an_unusable_seed_file(pair: list[RunningNode], tmp_path: Path) -> None:
    (tmp_path / "flags.json").write_text('{"flags/sale": {"value": "on", "ttl": 5}}')
    flags = *flags_of(pair[0]), peers_flag([node.peer_port for node in pair])
    report = doctor(*flags, f"--seed-file={tmp_path}/flags.json")
    assert report.status == 1
    assert report.about("settings")[1].endswith("cannot have a ttl; remove it from 'flags/sale'")
    assert report.about(f"peer 127.0.0.1:{pair[1].peer_port}")[0].startswith("ok ")


def test_nodes_do_not_take_the_doctor_for_a_peer(pair: list[RunningNode]) -> None:
    node_ids = {node.stats()["origin"] for node in pair}
    assert doctor(f"--peers=127.0.0.1:{pair[0].peer_port},127.0.0.1:{pair[1].peer_port}").status == 0
    for node in pair:
        report = requests.get(f"{node.url}/peers", timeout=5).json()
        assert {report["origin"], *(peer["origin"] for peer in report["peers"])} == node_ids
        assert node.stats()["entries"] == "1"


def test_other_settings_than_those_of_the_running_node(pair: list[RunningNode]) -> None:
    (port,) = free_ports(1)
    report = doctor(f"--client-port={pair[0].client_port}", f"--peer-port={port}")
    assert report.about(f"PEER_PORT {port}") == [
        Like(f"warning PEER_PORT {port}: no node uses this port, ... that node's settings")
    ]
    assert report.about("names") == report.about("REDIS_PORT") == []
    report = doctor(f"--peer-port={pair[0].peer_port}", "--cluster-name=mine")
    assert report.status == 1
    assert report.about(f"PEER_PORT {pair[0].peer_port}")[0].startswith(
        f"wrong PEER_PORT {pair[0].peer_port}: a node of another cluster"
    )
    report = doctor(f"--client-port={pair[0].peer_port}", f"--peer-port={pair[0].client_port}")  # swapped
    assert report.status == 1
    assert report.about(f"CLIENT_PORT {pair[0].peer_port}")[0].startswith(
        f"wrong CLIENT_PORT {pair[0].peer_port}: cannot be opened"
    )


def no_credentials(_: Path) -> list[str]:
    return []


def secret(folder: Path) -> list[str]:
    (folder / "secret").write_text("the secret of this cluster\n")
    return [f"--peer-secret-file={folder}/secret"]


def other_secret(folder: Path) -> list[str]:
    (folder / "other").write_text("the secret of another cluster\n")
    return [f"--peer-secret-file={folder}/other"]


def tls(folder: Path) -> list[str]:
    authority = Authority(folder / "ours")
    authority.issue()
    return ["--health-port=0", *authority.flags()]


def tls_and_token(folder: Path) -> list[str]:
    (folder / "tokens").write_text("sesame\n")
    return [f"--client-token-file={folder}/tokens", *tls(folder)]


SECRET = "... signature: use the same PEER_SECRET_FILE"
TLS = "TLS with 127.0.0.1:{} failed: ... without TLS; ... PEER_TLS_MODE"
NO_TLS = "127.0.0.1:{} requires TLS, ... PEER_TLS_MODE"

Flags = Callable[[Path], list[str]]


@pytest.mark.parametrize(
    ("of_node", "of_doctor", "reason"),
    [
        (secret, no_credentials, SECRET),
        (secret, other_secret, SECRET),
        (no_credentials, secret, SECRET),
        (tls, no_credentials, NO_TLS),
        (tls_and_token, no_credentials, NO_TLS),
        (no_credentials, tls, TLS),
    ],
)
def test_node_with_other_credentials_is_recognized(
    of_node: Flags, of_doctor: Flags, reason: str, tmp_path: Path
) -> None:
    with RunningNode(*of_node(tmp_path)) as node:
        report = doctor(*flags_of(node), *of_doctor(tmp_path))
    assert report.status == 1
    (line,) = report.about(f"PEER_PORT {node.peer_port}")
    problem = "... gave no valid answer"
    assert line == Like(f"wrong PEER_PORT {node.peer_port}: {problem}: {reason.format(node.peer_port)}...")


def test_doctor_sends_the_token_of_its_settings(tmp_path: Path) -> None:
    token = f"--client-token-file={tmp_path}/tokens"
    (tmp_path / "tokens").write_text("sesame\n")
    with RunningNode(token) as node:
        subject = f"CLIENT_PORT {node.client_port}"
        assert doctor(*flags_of(node), token).about(subject) == [f"ok {subject}: a node runs here, at {node.url}"]
        assert "this node wants a token" in doctor(*flags_of(node)).about(subject)[0]
        assert len(bare_doctor("--url", node.url, f"--token-file={tmp_path}/tokens").about("sync")) == 1
        assert bare_doctor(GOSSIPCAR_URL=node.url).lines[-1] == "1 warning"
        assert bare_doctor("--url", node.url).status == 1


def test_warnings_come_from_the_running_node_and_name_a_node_that_its_peers_lack() -> None:
    environ = {"PEER_TLS_CERT_FILE": "hunter2", "CLIENT_HOST": "0.0.0.0", "PEER_HOST": "127.0.0.1"}
    with (
        RunningNode(environ=environ) as node,
        RunningNode(f"--peers=127.0.0.1:{node.peer_port}", "--my-pod-name=third"),
    ):
        requests.put(f"{node.url}/map?k=a&tll=5", data="1", timeout=5)
        wait_until(lambda: "'third'" in requests.get(f"{node.url}/stats", timeout=5).text)
        report = doctor(*flags_of(node), MAX_STORE_SIZE="1")
    assert (report.status, report.lines[-1]) == (0, "5 warnings")
    assert "hunter2" not in "".join(report.lines)
    assert report.about("settings")[1:] + report.about("security") + report.about("input") == [
        Like("warning settings: ... PEER_TLS_CERT_FILE is ignored; ... PEER_TLS_CERT?"),
        Like("warning security: ... client port ... CLIENT_TOKEN_FILE"),
        Like("warning input: PUT /map: ... 'tll' is ignored; ... ttl?"),
    ]
    (stranded,) = report.about("peers")
    assert re.match(r"warning peers: reads at 'third' \(\w+\) can be stale: .* PEERS", stranded)


def test_free_ports_are_tried_and_released() -> None:
    client, peer = free_ports(2)
    report = doctor(f"--client-port={client}", f"--peer-port={peer}")
    assert (report.status, report.lines[-1]) == (0, "1 warning; no node runs here")
    assert report.about("security") == []
    assert report.about("BOOTSTRAP_POLICY") == [
        "ok BOOTSTRAP_POLICY: best-effort, the default outside a pod with SERVICE_DNS_NAME"
    ]
    assert report.about(f"CLIENT_PORT {client}")[0].startswith(f"ok CLIENT_PORT {client}: free at 127.0.0.1")
    assert report.about(f"PEER_PORT {peer}") == [f"ok PEER_PORT {peer}: free at ::"]
    assert report.about("HEALTH_PORT 46748") == []
    assert report.about("names") == [Like("warning names: ... no peers, ... PEERS nor SERVICE_DNS_NAME ...")]
    with RunningNode(client_port=client, peer_port=peer):
        pass


def test_ports_in_use() -> None:
    with socket.create_server(("", 0)) as other:
        port = other.getsockname()[1]
        (line,) = doctor(f"--health-port={port}").about(f"HEALTH_PORT {port}")
        assert line.startswith(f"wrong HEALTH_PORT {port}: cannot be opened")
        (line,) = doctor(f"--memcached-port={port}", "--client-host=127.0.0.1").about(f"MEMCACHED_PORT {port}")
    assert line.startswith(f"wrong MEMCACHED_PORT {port}: cannot be opened")


def hang_up(connection: socket.socket) -> None:
    pass


def resemble_a_node(connection: socket.socket) -> None:
    page = b'{"notHeard": [], "peers": []}' if b"/peers" in connection.recv(65536) else b"uptime=1\n"
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%b" % (len(page), page))


@pytest.mark.parametrize("act", [hang_up, resemble_a_node])
def test_client_port_used_by_another_program(act: Callable[[socket.socket], None]) -> None:
    with TinyServer(act) as program:
        port = program.address.port
        report = doctor(f"--client-port={port}")
    assert report.status == 1
    assert report.about(f"CLIENT_PORT {port}") == [
        Like(f"wrong CLIENT_PORT {port}: ... 127.0.0.1 and ::1 (Address already in use): ...")
    ]


def doctor_without_rights(**environ: str) -> DoctorReport:
    """Runs the doctor without the right to bind low ports, in a network namespace where all ports are free."""
    if not all(map(shutil.which, ("unshare", "setpriv", "ip"))) or subprocess.run(["unshare", "-n", "true"]).returncode:
        pytest.skip("needs root, for a network of its own")
    script = f"ip link set lo up && exec setpriv --bounding-set=-net_bind_service {' '.join(COMMAND)} doctor"
    return doctor_process(
        ["unshare", "--net", "sh", "-c", script], {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **environ}
    )


def test_port_that_needs_rights() -> None:
    report = doctor_without_rights(CLIENT_PORT="80")
    assert report.status == 1
    assert report.about("CLIENT_PORT 80") == [
        Like("wrong CLIENT_PORT 80: ... (Permission denied): ... above 1023, ... net.ipv4.ip_unprivileged_port_start)")
    ]
    report = doctor_without_rights()
    assert report.status == 0
    assert report.about("CLIENT_PORT 80") == [Like("ok CLIENT_PORT 80: ... will use 8080, which is free")]


def test_addresses_of_another_machine() -> None:
    (port,) = free_ports(1)
    report = doctor("--my-pod-ip=192.0.2.1", "--client-host=192.0.2.1", f"--client-port={port}")
    assert report.status == 1
    assert report.about("own address") == [Like("wrong own address: MY_POD_IP=192.0.2.1 is not ... status.podIP ...")]
    (line,) = report.about(f"CLIENT_PORT {port}")
    assert line.endswith("this machine as CLIENT_HOST")
    own = doctor(MY_POD_IP="127.0.0.1").about("own address")
    assert own == [Like("ok own address: 127.0.0.1 ... (MY_POD_IP)")]


def test_too_few_open_files() -> None:
    script = f"ulimit -n 300; exec {' '.join(COMMAND)} doctor --client-port=0 --peer-port=0"
    report = doctor_process(["sh", "-c", script], {})
    assert report.status == 0
    assert report.about("open files") == [
        Like("warning open files: limit 300 ... 1088 clients, ... 1326 or more, ... MAX_CONNECTIONS")
    ]


def test_missing_dnspython_is_wrong_only_with_a_service_name() -> None:
    command = [sys.executable, "-S", str(ROOT / "gossipcar.py"), "doctor", "--client-port=0", "--peer-port=0"]
    assert doctor_process(command, {}).status == 0
    report = doctor_process(command, {"SERVICE_DNS_NAME": "gossip"})
    assert report.status == 1
    assert report.about("name gossip") == [Like("wrong name gossip: ... pip install dnspython")]


def test_invalid_setting_is_the_only_finding() -> None:
    report = doctor(CLIENT_HOST="everywhere")
    assert (report.status, report.errors) == (1, "")
    assert report.lines == [
        Like("wrong    settings: CLIENT_HOST=everywhere is not allowed: ..."),
        "See docs/runbook.md#what-the-doctor-finds for details",
        "1 thing is wrong",
    ]


def test_wrong_usage_is_status_2() -> None:
    report = doctor("--colour=red")
    assert (report.status, report.lines) == (2, [])
    assert report.errors == "gossipcar: unrecognized arguments: --colour=red; see gossipcar.py doctor --help\n"


def test_peer_that_is_down() -> None:
    (port,) = free_ports(1)
    report = doctor(f"--peers=localhost:{port}")
    assert (report.status, report.lines[-1]) == (1, "1 thing is wrong; no node runs here")
    assert report.about("name localhost")[0].startswith("ok name localhost: 127.0.0.1, in ")
    assert report.about(f"peer 127.0.0.1:{port}") == [
        Like(f"wrong peer 127.0.0.1:{port}: nothing listens there: ... PEER_PORT")
    ]


def test_peer_of_another_cluster(pair: list[RunningNode]) -> None:
    peer = f"127.0.0.1:{pair[0].peer_port}"
    report = doctor(f"--peers={peer}", "--cluster-name=mine")
    assert report.status == 1
    assert report.about(f"peer {peer}") == [
        Like(f"wrong peer {peer}: ... another cluster than 'mine' ... CLUSTER_NAME ...")
    ]
    wait_until(lambda: "different clusters, 'gossipcar' and 'mine'" in pair[0].log)


@pytest.mark.parametrize("token", [False, True])
def test_redis_and_memcached_ports_are_tried(token: bool, tmp_path: Path) -> None:
    redis, memcached, closed = free_ports(3)
    (tmp_path / "tokens").write_text("sesame\n")
    flags = [f"--redis-port={redis}", f"--memcached-port={memcached}", "--peer-admission=discovered"]
    flags += [f"--client-token-file={tmp_path}/tokens"] * token
    with RunningNode(*flags) as node:
        report = doctor(*flags_of(node), *flags)
        mistaken = doctor(*flags_of(node), *flags, f"--redis-port={closed}")
    assert report.status == 0
    assert report.about(f"REDIS_PORT {redis}") == [f"ok REDIS_PORT {redis}: answers Redis clients at 127.0.0.1:{redis}"]
    assert "answers memcached clients" in report.about(f"MEMCACHED_PORT {memcached}")[0]
    assert mistaken.about(f"REDIS_PORT {closed}")[0].startswith(f"wrong REDIS_PORT {closed}: Redis clients get no")
    assert mistaken.about("commands") == mistaken.about("strangers") == [], "the doctor leaves no trace"


def test_node_that_the_strict_policy_holds_back(pair: list[RunningNode], tmp_path: Path) -> None:
    flags = [f"--peers=127.0.0.1:{pair[0].peer_port}", "--bootstrap-policy=strict", *secret(tmp_path)]
    with RunningNode(*flags) as node:
        wait_until(lambda: "refuses" in node.stats()["notReadyBecause"])
        report = doctor(*flags_of(node), *flags)
    assert report.about("readiness") == [
        Like(
            f"wrong readiness: ... 127.0.0.1:{pair[0].peer_port} refuses this node: ... "
            "PEER_SECRET_MODE=permissive (BOOTSTRAP_POLICY=strict)"
        )
    ]


def test_node_that_has_started_without_the_whole_map() -> None:
    with RunningNode() as peer:
        assert peer.put("large", bytes(3000)) == 201
        flags = [f"--peers=127.0.0.1:{peer.peer_port}", "--max-store-bytes=1Ki"]
        with RunningNode(*flags) as node:
            wait_until(lambda: node.stats()["incompleteBecause"])
            report = doctor(*flags_of(node), *flags)
    assert report.about("readiness") == [
        Like(
            "warning readiness: ... without the whole map: ... "
            f"127.0.0.1:{peer.peer_port}; compare MAX_STORE_BYTES ... #gossipcarstartedwithoutmap"
        )
    ]


def serve_page(connection: socket.socket) -> None:
    if connection.recv(1, socket.MSG_PEEK):  # the doctor first opens a connection without a request
        answering(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>")(connection)


def test_peers_that_are_other_programs(pair: list[RunningNode]) -> None:
    with TinyServer(serve_page) as web, TinyServer(hang_up) as silent:
        client_port = f"127.0.0.1:{pair[0].client_port}"
        report = doctor(f"--peers={web.address},{silent.address},{client_port}")
    assert (report.status, report.lines[-1]) == (1, "3 things are wrong; no node runs here")
    for address, advice in (web.address, "not the PEER_PORT"), (client_port, "check that this is a node's PEER_PORT"):
        (line,) = report.about(f"peer {address}")
        assert advice in line
    (line,) = report.about(f"peer {silent.address}")
    assert line.startswith(f"wrong peer {silent.address}: {silent.address} is not reachable: it accepts the connection")


def test_peer_with_a_wrong_clock(tmp_path: Path) -> None:
    clock = SteppedClock(tmp_path / "step")
    clock.set(90.0)
    with RunningNode(environ=clock.environ) as node:
        report = doctor(f"--peers=127.0.0.1:{node.peer_port}")
    assert report.status == 1
    (line,) = report.about(f"peer 127.0.0.1:{node.peer_port}")
    assert re.search(
        r"(89|90)\.\d s ahead .* MAX_CLOCK_SKEW: this node refuses",
        line,
    )


def test_sample_of_many_peers_is_checked() -> None:
    (port,) = free_ports(1)
    report = doctor(f"--peers={','.join(f'127.0.0.{host}:{port}' for host in range(1, 211))}")
    assert report.about("peers") == ["ok peers: checking 200 of 210, chosen at random"]
    assert report.lines[-1] == "200 things are wrong; no node runs here"


def test_only_node_gets_a_warning_if_a_successor_could_not_copy_its_map_in_time() -> None:
    ports = free_ports(2)
    flags = "--wait-for-successor=on", "--stop-seconds=1", "--redis-port=0"
    with RunningNode(*flags, peer_port=ports[0]) as node:
        with connected(node.redis_port) as client:
            for batch in range(40):
                client.ask("MSET", *(part for number in range(500) for part in (f"{batch}/{number}", "v")))
        wait_until(lambda: "successor" in node.stats()["warnings"])
        report = doctor(*flags_of(node))
        assert report.about("successor") == [
            Like(
                "warning successor: ... 2 s ... STOP_SECONDS is 1, ... "
                "STOP_SECONDS=29 and terminationGracePeriodSeconds: 34"
            )
        ]
        assert report.status == 0
        with RunningNode(peers_flag(ports), peer_port=ports[1]):
            wait_until(lambda: "successor" not in node.stats()["warnings"])
            assert doctor(*flags_of(node)).about("successor") == []
