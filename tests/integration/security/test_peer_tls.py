"""TLS between peers: certificates that are renewed, foreign or expired, and slow or wrong clients at the port."""

import os
import select
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
import requests

from tests.support.authority import Authority
from tests.support.cluster import BackgroundWrites, are_in_sync, authentication_failures, cluster, have_equal_stores
from tests.support.commands import doctor
from tests.support.fakes import receive_all
from tests.support.nodes import RunningNode, wait_until
from tests.support.timeouts import ENDLESS, endless

HEALTH = "--health-port=0"
FAST = "--gossip-interval=0.1"
GET_HEALTH = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    authority = Authority(tmp_path_factory.mktemp("ours"))
    authority.issue()
    authority.issue("expired", days=-1)
    return authority


@pytest.fixture(scope="module")
def node(authority: Authority) -> Iterator[RunningNode]:
    """A node whose only timeouts are the short ones for handshakes and for draining."""
    flags = endless("gossip.net.limits.Limits.tls_seconds")
    with RunningNode(HEALTH, f"--request-seconds={ENDLESS}", *authority.flags(), python_flags=flags) as running:
        yield running


def client_context(authority: Authority, name: str = "tls") -> ssl.SSLContext:
    """Returns the context of a client with the certificate of this name, or without any."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(authority.path("ca.crt"))
    if name:
        context.load_cert_chain(authority.path(f"{name}.crt"), authority.path(f"{name}.key"))
    return context


@contextmanager
def connect(node: RunningNode, context: ssl.SSLContext) -> Iterator[ssl.SSLSocket]:
    with (
        socket.create_connection(("127.0.0.1", node.peer_port), timeout=10) as plain,
        context.wrap_socket(plain) as connection,
    ):
        yield connection


def is_served(node: RunningNode, context: ssl.SSLContext) -> bool:
    try:
        with connect(node, context) as connection:
            connection.sendall(GET_HEALTH)
            return connection.recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")
    except OSError:
        return False


def certificate_of(node: RunningNode, authority: Authority) -> bytes | None:
    with connect(node, client_context(authority)) as connection:
        return connection.getpeercert(binary_form=True)


def test_peers_exchange_entries_under_tls_with_a_secret_and_health_needs_neither(
    authority: Authority, tmp_path: Path
) -> None:
    (tmp_path / "secrets").write_text("a secret, at random\n")
    with cluster([[HEALTH, *authority.flags(), f"--peer-secret-file={tmp_path}/secrets"]] * 2) as nodes:
        assert nodes[0].lines[1] == f"gossipcar: peers at https://[::]:{nodes[0].peer_port} (all addresses)"
        assert nodes[0].lines[2].startswith("gossipcar: health at http://[::]:")
        assert nodes[0].put("large", bytes(500_000)) == 201
        wait_until(lambda: nodes[1].get("large") == b"large=" + bytes(500_000) + b"\n")
        paths = {"healthz": 200, "readyz": 200, "peers": 200, "exchange": 404, "map?k=large": 404}
        answers = {path: requests.get(f"{nodes[0].health_url}/{path}", timeout=5).status_code for path in paths}
        assert answers == paths
        assert authentication_failures(nodes[1:]) == []


def test_certificates_are_renewed_under_load_without_a_failed_exchange(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    authority.issue()
    with cluster([[HEALTH, *authority.flags()]] * 3) as nodes:
        before = [authentication_failures([node]) for node in nodes]
        first = certificate_of(nodes[0], authority)
        with BackgroundWrites(nodes) as writes:
            for turn in (1, 2):
                writes.wait_for_more()
                authority.issue()
                wait_until(lambda turn=turn: all(n.log.count("changed files reloaded") >= turn for n in nodes))
                writes.wait_for_more()
        wait_until(have_equal_stores(nodes, writes.count), 20)
        failures = [
            [line for line in authentication_failures([node]) if "cannot be used" not in line] for node in nodes
        ]
        assert failures == before
        assert certificate_of(nodes[0], authority) not in (first, None)
        wait_until(lambda: are_in_sync(nodes))


def test_only_clients_with_a_valid_certificate_of_the_authority_are_served(
    authority: Authority, node: RunningNode, tmp_path: Path
) -> None:
    foreign = client_context(authority, "")
    foreign.load_cert_chain(*Authority(tmp_path).issue())
    old_tls = client_context(authority)
    old_tls.set_ciphers("ALL:@SECLEVEL=0")
    with pytest.warns(DeprecationWarning, match="TLSv1_1"):
        old_tls.minimum_version = old_tls.maximum_version = ssl.TLSVersion.TLSv1_1
    for context in (client_context(authority, ""), foreign, client_context(authority, "expired"), old_tls):
        assert not is_served(node, context)
    assert is_served(node, client_context(authority))
    assert 'msg="TLS failed" error="TLS handshake with 127.0.0.1 failed: ' in node.log


def test_plain_http_at_the_tls_port_does_no_harm(authority: Authority, node: RunningNode) -> None:
    for _ in range(3):
        with pytest.raises(requests.exceptions.RequestException):
            requests.get(f"{node.peer_url}/healthz", timeout=5)
    assert is_served(node, client_context(authority))
    assert "Traceback" not in node.log


def test_nodes_with_and_without_tls_exchange_nothing(authority: Authority, node: RunningNode) -> None:
    node.put("ours", b"1")
    with (
        RunningNode(f"--peers=127.0.0.1:{node.peer_port}", FAST) as plain,
        RunningNode(f"--peers=127.0.0.1:{plain.peer_port}", FAST, HEALTH, *authority.flags()) as other,
    ):
        wait_until(lambda: "logger=faults" in plain.log)
        wait_until(lambda: f"TLS with 127.0.0.1:{plain.peer_port} failed: " in other.log)
        assert plain.get("ours") is None


def test_slow_handshake_delays_no_one(authority: Authority) -> None:
    flags = endless("gossip.net.limits.Limits.handshake_seconds", "gossip.net.limits.Limits.tls_seconds")
    with (
        RunningNode(HEALTH, *authority.flags(), python_flags=flags) as node,
        socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as slow,
    ):
        slow.sendall(b"\x16")
        assert is_served(node, client_context(authority))
        assert not select.select([slow], [], [], 0)[0], "the slow handshake is still pending"


def test_peer_that_never_finishes_the_handshake_counts_as_not_reachable(authority: Authority) -> None:
    """An MTU that is too small for a certificate looks like this. GossipcarPeerPortClosed counts this kind of fault."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        peers = f"--peers=127.0.0.1:{mute.getsockname()[1]}"
        with RunningNode(HEALTH, FAST, peers, *authority.flags()) as node:
            wait_until(lambda: "the TLS handshake in time" in node.log)
            line = next(line for line in node.log.splitlines() if "TLS handshake" in line)
    assert 'msg="peer not reachable"' in line


def test_slow_handshake_is_disconnected(node: RunningNode) -> None:
    start = time.monotonic()
    with socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as slow:
        slow.sendall(b"\x16")
        assert slow.recv(1) == b""
        assert time.monotonic() - start > 1.5


def test_client_without_tls_is_disconnected_after_two_seconds(node: RunningNode) -> None:
    start = time.monotonic()
    with socket.create_connection(("127.0.0.1", node.peer_port), timeout=10) as plain:
        plain.sendall(GET_HEALTH)

        def connections() -> str:
            with suppress(OSError):
                plain.sendall(b"x")  # more bytes gain no time
            metrics = requests.get(f"{node.health_url}/metrics", timeout=5).text
            return metrics.partition('gossipcar_connections{port="peers"} ')[2][0]

        wait_until(lambda: connections() == "1")
        wait_until(lambda: connections() == "0")
        assert time.monotonic() - start > 1.5


def test_unfinished_handshakes_block_peers_for_seconds_and_health_never(
    authority: Authority, node: RunningNode
) -> None:
    with ExitStack() as stack:
        for _ in range(140):
            stack.enter_context(socket.create_connection(("127.0.0.1", node.peer_port), timeout=10))
        assert requests.get(f"{node.health_url}/healthz", timeout=10).text == "alive\n"
        assert not is_served(node, client_context(authority))
        wait_until(lambda: is_served(node, client_context(authority)))


def test_tls_connection_serves_several_requests(authority: Authority, node: RunningNode) -> None:
    with connect(node, client_context(authority)) as connection:
        for count in (1, 2, 1):
            connection.sendall(GET_HEALTH * count)
            answers = b""
            while answers.count(b"alive\n") < count:
                answers += connection.recv(1000)


def test_stopping_node_hands_its_entries_over_under_tls(authority: Authority) -> None:
    with cluster([[HEALTH, *authority.flags()]] * 2) as nodes:
        with connect(nodes[0], client_context(authority)):
            nodes[0].put("late", b"1")
            nodes[0].process.terminate()
            assert nodes[0].process.wait(5) == 0
        assert nodes[1].get("late") == b"late=1\n"


def test_health_port_is_46748_by_default(authority: Authority) -> None:
    with RunningNode("--peer-host=127.46.7.48", *authority.flags()) as node:  # an address that nothing else uses
        assert node.lines[2] == "gossipcar: health at http://127.46.7.48:46748"
        assert requests.get("http://127.46.7.48:46748/healthz", timeout=5).text == "alive\n"


def test_health_port_can_be_opened_without_tls() -> None:
    with RunningNode(HEALTH) as node:
        for url in (node.health_url, node.peer_url):
            assert requests.get(f"{url}/healthz", timeout=5).text == "alive\n"


def test_both_sides_and_the_doctor_say_whose_certificate_has_expired(authority: Authority, node: RunningNode) -> None:
    valid = f"127.0.0.1:{node.peer_port}"
    with RunningNode(HEALTH, f"--peers={valid}", FAST, *authority.flags("expired")) as expired_node:
        expired = f"127.0.0.1:{expired_node.peer_port}"
        own = f"{valid} says that this node's certificate has expired"
        wait_until(lambda: f'msg="TLS failed" error="{own}' in expired_node.log)
        (line,) = doctor(HEALTH, f"--peers={valid}", *authority.flags("expired")).about(f"peer {valid}")
        assert line.startswith(f"wrong peer {valid}: {own}")
        theirs = f"the certificate of {expired} has expired"
        with RunningNode(HEALTH, f"--peers={expired}", FAST, *authority.flags()) as other:
            wait_until(lambda: f'msg="TLS failed" error="{theirs}' in other.log)
        (line,) = doctor(HEALTH, f"--peers={expired}", *authority.flags()).about(f"peer {expired}")
        assert line.startswith(f"wrong peer {expired}: {theirs}")


def test_refused_client_can_read_the_reason_whatever_it_still_sends(authority: Authority, node: RunningNode) -> None:
    with connect(node, client_context(authority, "expired")) as connection:
        wait_until(lambda: select.select([connection], [], [], 0)[0])
        for _ in range(3):
            connection.sendall(b"POST /exchange HTTP/1.1\r\n")
        with pytest.raises(ssl.SSLError, match="alert certificate expired"):
            connection.recv(1)


OPTIONAL_MODES = ["--peer-tls-mode=allowed", "--peer-tls-mode=preferred"]


@pytest.mark.parametrize("mode", OPTIONAL_MODES)
def test_port_with_optional_tls_serves_both_protocols_beside_silent_clients(authority, mode, tmp_path):
    foreign = client_context(authority, "")
    foreign.load_cert_chain(*Authority(tmp_path).issue())
    flags = endless("gossip.net.limits.Limits.handshake_seconds", "gossip.net.limits.Limits.tls_seconds")
    with RunningNode(HEALTH, mode, *authority.flags(), python_flags=flags) as node, ExitStack() as stack:
        silent = [stack.enter_context(socket.create_connection(("127.0.0.1", node.peer_port), 30)) for _ in range(50)]
        socket.create_connection(("127.0.0.1", node.peer_port)).close()
        assert requests.get(f"{node.peer_url}/healthz", timeout=30).text == "alive\n"
        assert is_served(node, client_context(authority))
        assert "TLS failed" not in node.log
        silent[0].sendall(GET_HEALTH)
        assert silent[0].recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")
        assert not is_served(node, foreign)
        assert not is_served(node, client_context(authority, ""))


def test_port_with_optional_tls_closes_a_silent_connection_and_answers_503_at_its_limit(authority):
    with RunningNode(HEALTH, OPTIONAL_MODES[0], *authority.flags()) as node:
        with socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as silent:
            assert silent.recv(1) == b""
        assert "TLS failed" not in node.log
    flags = endless("gossip.net.limits.Limits.handshake_seconds", "gossip.net.limits.Limits.tls_seconds")
    with RunningNode(HEALTH, OPTIONAL_MODES[0], *authority.flags(), python_flags=flags) as node, ExitStack() as stack:
        for _ in range(128):
            stack.enter_context(socket.create_connection(("127.0.0.1", node.peer_port), timeout=10))
        assert requests.get(f"{node.peer_url}/healthz", timeout=10).status_code == 503
        stack.close()
        wait_until(lambda: is_served(node, client_context(authority)))


@pytest.mark.parametrize("mode", OPTIONAL_MODES)
def test_peer_without_a_certificate_needs_the_secret_until_tls_is_required(authority, mode, tmp_path):
    (tmp_path / "secret").write_text("a secret, at random\n")
    secret = f"--peer-secret-file={tmp_path}/secret"
    with RunningNode(HEALTH, mode, secret, *authority.flags()) as node:
        node.put("ours", b"1")
        peers = f"--peers=127.0.0.1:{node.peer_port}"
        with RunningNode(peers, FAST) as stranger, RunningNode(peers, FAST, secret) as peer:
            wait_until(lambda: peer.get("ours") == b"ours=1\n")
            wait_until(lambda: "answered 401" in stranger.log)
            assert stranger.stats()["entries"] == "0"


@pytest.mark.parametrize("mode", OPTIONAL_MODES)
def test_only_a_peer_without_a_certificate_needs_admission_until_tls_is_required(authority, mode):
    with RunningNode(HEALTH, mode, "--peer-admission=discovered", *authority.flags()) as node:
        node.put("ours", bytes(200_000))
        peers = f"--peers=127.0.0.1:{node.peer_port}"
        with RunningNode(peers, FAST) as stranger, RunningNode(peers, FAST, HEALTH, *authority.flags()) as peer:
            wait_until(lambda: peer.get("ours"))
            for size in (1, 200_000):  # the port has a path for small messages, and one for large ones
                url = f"{peer.url}/map?k={size}&wait=1&timeout=20"
                assert requests.put(url, data=os.urandom(size), timeout=30).status_code == 201
            wait_until(lambda: node.stats()["nStrangerReqs"] != "0")
            assert stranger.stats()["entries"] == "0"


@pytest.mark.parametrize(
    ("mode", "warning"),
    [
        (
            "allowed",
            "PEER_TLS_MODE=allowed calls its peers without TLS; once all pods have this mode, roll out "
            "PEER_TLS_MODE=preferred; to remove TLS, unset it and the certificate",
        ),
        (
            "Preferred",
            "PEER_TLS_MODE=preferred accepts peers without TLS; once all pods have this mode, roll out "
            "PEER_TLS_MODE=required; to remove TLS, set it to allowed",
        ),
        ("required", None),
    ],
)
def test_doctor_and_log_name_the_next_step(authority, mode, warning):
    flags = HEALTH, "--peer-host=127.0.0.1", f"--peer-tls-mode={mode}", *authority.flags()
    with RunningNode(*flags) as node:
        report = doctor(*flags, f"--client-port={node.client_port}", f"--peer-port={node.peer_port}")
        assert report.about("security") == ([f"warning security: {warning}"] if warning else [])
        wait_until(lambda: "node is up" in node.log, what="the last line of the start")
        assert (str(warning) in node.log) is bool(warning)


@pytest.mark.parametrize("resets", [False, True])
def test_client_that_goes_during_a_handshake_is_no_fault_but_one_that_refuses_the_certificate_is(
    authority, resets, tmp_path
):
    """A peer's process can end during a handshake, in each rollout."""
    outgoing = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        client_context(authority).wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    with RunningNode(HEALTH, *authority.flags()) as node:
        with socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as client:
            client.sendall(outgoing.read())
            assert client.recv(1) == b"\x16"
            if not resets:  # closing with unread bytes resets the connection
                client.shutdown(socket.SHUT_WR)
                receive_all(client)
        distrusting = Authority(tmp_path)
        distrusting.issue()
        assert not is_served(node, client_context(distrusting))
        wait_until(lambda: "TLS failed" in node.log)
        first = next(line for line in node.log.splitlines() if "TLS failed" in line)
        assert "alert unknown ca" in first


def test_client_that_falls_silent_during_a_handshake_is_no_fault(authority, tmp_path):
    """A peer can be paused or lose its network at that moment. Its certificate has nothing to do with that."""
    with RunningNode(HEALTH, *authority.flags()) as node:
        with socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as silent:
            silent.sendall(b"\x16")
            receive_all(silent)
        distrusting = Authority(tmp_path)
        distrusting.issue()
        assert not is_served(node, client_context(distrusting))
        wait_until(lambda: "TLS failed" in node.log)
        assert "alert unknown ca" in next(line for line in node.log.splitlines() if "TLS failed" in line)


def test_stop_during_a_handshake_is_no_fault(authority):
    flags = endless("gossip.net.limits.Limits.handshake_seconds", "gossip.net.limits.Limits.tls_seconds")
    with (
        RunningNode(HEALTH, *authority.flags(), python_flags=flags) as node,
        socket.create_connection(("127.0.0.1", node.peer_port), timeout=30) as slow,
    ):
        slow.sendall(b"\x16")
        assert is_served(node, client_context(authority))
        node.process.terminate()
        assert node.process.wait(30) == 0
        assert "TLS failed" not in node.log
