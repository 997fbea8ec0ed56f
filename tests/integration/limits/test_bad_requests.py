"""Malicious requests, at the client port and in the peers' protocol."""

import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
import requests

from gossip.security.signing import Signer
from gossip.store.entries.entry import Entry
from tests.support.hostile import messages
from tests.support.hostile.attack import TIMEOUT_SECONDS, Attack, concurrently, send, status_of
from tests.support.hostile.ports import post
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import statuses
from tests.support.timeouts import ENDLESS

pytestmark = pytest.mark.cpu

COMPRESSED = "Content-Encoding: deflate"
ATTACKERS = 4
"""The number of concurrent attackers."""


@pytest.mark.parametrize(("body", "status"), messages.BOMBS.values(), ids=messages.BOMBS.keys())
def test_decompression_bombs(node: RunningNode, attack: Callable[..., Attack], body: bytes, status: int) -> None:
    raw = post(messages.compress(body), COMPRESSED)
    with attack(max_mib=48):
        assert concurrently(ATTACKERS, lambda: status_of(node.peer_port, raw)) == [status] * ATTACKERS


@pytest.mark.parametrize("body", messages.FALSE_COUNTS.values(), ids=messages.FALSE_COUNTS.keys())
def test_counts_that_exceed_the_message(node: RunningNode, attack: Callable[..., Attack], body: bytes) -> None:
    with attack(max_mib=16):
        for _ in range(50):
            assert status_of(node.peer_port, post(body)) == 400


def test_messages_of_another_cluster(node: RunningNode, attack: Callable[..., Attack]) -> None:
    evil = messages.opening([(b"k", Entry(1, 1, b"evil", b""))], by=messages.sender("else\nwhere"))
    with attack(max_mib=16):
        for _ in range(100):
            assert status_of(node.peer_port, post(evil)) == 403
        assert node.get("k") is None


def test_entries_from_the_future_or_over_the_size_limit(node: RunningNode, attack: Callable[..., Attack]) -> None:
    later, ahead = messages.now() + messages.YEAR, [(b"future %d" % n, Entry(0, 1, b"v", b"")) for n in range(5000)]
    future = [(key, entry._replace(stamp=later)) for key, entry in ahead]
    large = [(b"large", Entry(messages.now(), 1, bytes(16 * 2**20 + 1), b""))]
    with attack():
        for entries in (future, large):
            for _ in range(5):
                evil = messages.opening(entries, by=messages.sender(latest_time=later))
                assert status_of(node.peer_port, post(evil)) == 200
        assert node.get("future 0", "large") is None
        assert node.put("mine", b"1") in (201, 204)
        assert stamp_of(node, "mine") < messages.now() + 60_000_000, "the node's clock has not followed"


def stamp_of(node: RunningNode, key: str) -> int:
    head = send(node.client_port, f"HEAD /map/{key} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()).decode()
    return int(head.partition('ETag: "')[2].partition("-")[0])


def test_keys_over_the_length_limit(node: RunningNode, attack: Callable[..., Attack]) -> None:
    """A key's length has two bytes, so no message can carry a longer one."""
    longest = b"longest" + b"k" * (65_535 - 7)
    record = struct.pack(">IQQHIHB", 1, messages.now(), 1, 65_535, 1, 0, 0)
    with attack():
        assert status_of(node.peer_port, post(messages.section(messages.ENTRIES, record + longest))) == 400
        assert keys_of(node, "longest") == []
        assert status_of(node.peer_port, post(messages.section(messages.ENTRIES, record + longest + b"v"))) == 200
        assert keys_of(node, "longest") == [longest.decode()]
        assert status_of(node.peer_port, post(messages.section(messages.ENTRIES, record + b"short" + b"v"))) == 400


def keys_of(node: RunningNode, prefix: str) -> list[str]:
    return [*requests.get(f"{node.url}/keys", params={"prefix": prefix}, timeout=TIMEOUT_SECONDS).json()["keys"]]


def test_false_digests(node: RunningNode, attack: Callable[..., Attack]) -> None:
    with attack():
        for body in (messages.random_child_hashes(), messages.digest_of_absent_keys()):
            assert concurrently(ATTACKERS, partial(status_of, node.peer_port, post(body))) == [200] * ATTACKERS


def test_broadcasts_of_long_keys(node: RunningNode, attack: Callable[..., Attack], is_full_run: bool) -> None:
    salts = range(101 if is_full_run else 31)
    raw = [post(messages.compress(messages.broadcast_of_long_keys(salt)), COMPRESSED) for salt in salts]
    assert status_of(node.peer_port, raw[0]) == 200  # the node stores the entries from now on
    with attack():
        for message in raw[1:]:
            assert status_of(node.peer_port, message) == 200


def test_unfinished_messages_of_one_address_do_not_delay_peers() -> None:
    with RunningNode(f"--request-seconds={ENDLESS}") as node, ExitStack() as stack:
        body = messages.opening([(b"k", Entry(messages.now(), 1, bytes(100_000), b""))])
        raw = post(bytes(3 * 2**20 - 1000))
        for _ in range(20):
            address = ("127.0.0.1", node.peer_port)
            attacker = socket.create_connection(address, timeout=TIMEOUT_SECONDS, source_address=("127.0.0.2", 0))
            stack.enter_context(attacker).sendall(raw[:200])
        assert status_of(node.peer_port, post(body)) == 200


def test_unauthenticated_messages_of_many_addresses_do_not_delay_peers(tmp_path: Path) -> None:
    secret, forged = b"the secret of the cluster", b"the guess of an attacker"
    (tmp_path / "secret").write_bytes(secret)

    def sign(body: bytes, secret: bytes) -> bytes:
        proof = Signer(lambda: (secret,), "gossipcar").sign_request("POST", "/exchange", "", body)[1]
        return post(body, f"Gossip-Proof: {proof}")

    with (
        RunningNode(f"--peer-secret-file={tmp_path}/secret", f"--request-seconds={ENDLESS}") as node,
        ExitStack() as stack,
    ):
        body = messages.opening([(b"k", Entry(messages.now(), 1, bytes(100_000), b""))])
        large = bytes(3 * 2**20 - 1000)
        for number in range(20):
            source = (f"127.0.0.{2 + number}", 0)
            attacker = socket.create_connection(
                ("127.0.0.1", node.peer_port), timeout=TIMEOUT_SECONDS, source_address=source
            )
            stack.enter_context(attacker).sendall(sign(large, forged)[:600])
        assert status_of(node.peer_port, sign(body, secret)) == 200


@pytest.mark.parametrize(
    ("port", "target", "status"),
    [
        ("peer_port", "POST /exchange", 400),
        ("client_port", "PUT /map?k=crumbs", 201),
    ],
)
def test_bodies_in_chunks_of_one_byte(
    node: RunningNode, attack: Callable[..., Attack], port: str, target: str, status: int, is_full_run: bool
) -> None:
    size = 2**20 if is_full_run else 2**18
    head = f"{target} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    raw = head.encode() + b"1\r\nx\r\n" * size + b"0\r\n\r\n"
    with attack(max_mib=32):
        assert status_of(getattr(node, port), raw) == status


def test_thousands_of_false_peers(
    cluster: tuple[RunningNode, RunningNode], node: RunningNode, attack: Callable[..., Attack]
) -> None:
    """Each message has another node ID. `/peers` has some of them, and always the honest peer."""
    peers_request = b"GET /peers HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    with attack(max_mib=32):
        for _ in range(40):
            openings = b"".join(post(messages.opening()) for _ in range(100))
            assert statuses(send(node.peer_port, openings)) == [200] * 100
        responses = concurrently(50, partial(send, node.peer_port, peers_request))
        assert [statuses(response) for response in responses] == [[200]] * 50
        assert max(map(len, responses)) < 400_000
        wait_until(lambda: f"127.0.0.1:{cluster[1].peer_port}" in peers_of(node))


def peers_of(node: RunningNode) -> list[str | None]:
    return [peer["address"] for peer in requests.get(f"{node.peer_url}/peers", timeout=TIMEOUT_SECONDS).json()["peers"]]


JSON = {
    "deep": (b"[" * 30_000, 422),
    "too many brackets": (b"[" * 2_000_000, 413),
    "deep objects": (b'{"a":' * 400_000, 413),
    "lists": (b"[" + b"[]," * 690_000 + b"0]", 413),
    "objects": (b'{"a":[' + b"{}," * 690_000 + b"0]}", 413),
    "a long number": (b'{"a":' + b"9" * 2_000_000 + b"}", 422),
    "many keys": (b"{" + b",".join(b'"%x":1' % number for number in range(180_000)) + b"}", 413),
}
"""Bodies, and the status that they get."""


@pytest.mark.parametrize(("body", "status"), JSON.values(), ids=JSON.keys())
def test_malicious_json(node: RunningNode, attack: Callable[..., Attack], body: bytes, status: int) -> None:
    raw = post(body, path="/map")
    with attack():
        assert concurrently(ATTACKERS, lambda: status_of(node.client_port, raw)) == [status] * ATTACKERS


def test_queries_with_thousands_of_parameters(
    node: RunningNode, attack: Callable[..., Attack], is_full_run: bool
) -> None:
    with attack(), socket.create_connection(("127.0.0.1", node.client_port)) as connection:
        for number in range(1100 if is_full_run else 200):
            parameters = b"&".join(b"%x" % name for name in range(number, number + 1600))
            connection.sendall(b"GET /map?k=%d&%b HTTP/1.1\r\nHost: localhost\r\n\r\n" % (number, parameters))
            assert connection.recv(4096)
