"""What bad clients do, at each port. Meanwhile, another client is served, and the node's memory stays bounded."""

import socket
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

import pytest
import requests

from tests.support.hostile.attack import (
    SERVED,
    TIMEOUT_SECONDS,
    Attack,
    UnreadingClient,
    concurrently,
    connections,
    memory_mib,
    send,
)
from tests.support.hostile.ports import MIB, PORTS, Port
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import Resources

pytestmark = pytest.mark.cpu

CLIENTS = 200
LARGE = b"l" * (MIB - 1000)


@pytest.fixture(params=PORTS, ids=lambda port: port.name)
def port(request: pytest.FixtureRequest) -> Port:
    return request.param


def write(node: RunningNode, port: Port, value: bytes, *keys: bytes) -> None:
    """Tries again for as long as the node asks for it: clients that read nothing hold the memory for large requests."""
    writes = b"".join(port.write(key, value) for key in keys)
    answers: list[bytes] = []

    def is_answered() -> bool:
        answers.append(send(port.number(node), writes))
        return b"try again later" not in answers[-1]

    wait_until(is_answered, TIMEOUT_SECONDS, "room for a large request")
    assert not port.refusal.search(answers[-1])


def holds(node: RunningNode, port: Port, key: bytes, value: bytes) -> bool:
    return value in send(port.number(node), port.ask([key]))


@pytest.mark.ordinary_cases("HTTP-1047576", "Redis-60000", "memcached-60000")
@pytest.mark.parametrize("size", [60_000, MIB - 1000])
def test_clients_that_send_single_bytes(
    node: RunningNode, port: Port, attack: Callable[..., Attack], size: int
) -> None:
    """They send nearly all of a value before."""
    raw = port.write(b"slow", bytes(size))
    with attack(port) as others, ExitStack() as stack:
        clients = [UnreadingClient(stack, port.number(node), raw[:-100]) for _ in range(CLIENTS)]
        for _ in range(20):
            for client in clients:
                client.send(1)
            others.last(reads=1)


def test_clients_that_send_half_a_request(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    with attack(port, max_mib=32) as others, ExitStack() as stack:
        for whole in (b"", port.ask([b"kept"]), port.write(b"half", b"v" * 1000)):
            for _ in range(CLIENTS // 3):
                UnreadingClient(stack, port.number(node), whole[: len(whole) // 2])
        others.last()


def test_clients_that_never_read(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    write(node, port, LARGE, b"large")
    request = port.ask([b"large"])
    with attack(port) as others, ExitStack() as stack:
        for _ in range(min(CLIENTS, port.connections - 10)):  # so that one more is served
            UnreadingClient(stack, port.number(node), request * (8192 // len(request)))
        others.last()
        write(node, port, LARGE, b"another")
    write(node, port, b"", b"large", b"another")  # otherwise there is no room for all flags in one answer


def test_a_thousand_clients_that_never_read(
    node: RunningNode, port: Port, attack: Callable[..., Attack], is_full_run: bool
) -> None:
    """A copy of the value for each of them would take 60 MB."""
    write(node, port, b"m" * 60_000, b"medium")
    with attack(port, max_mib=40) as others, ExitStack() as stack:
        for _ in range(port.connections - 10):
            UnreadingClient(stack, port.number(node), port.ask([b"medium"]) * 100)
        others.last(reads=200 if is_full_run else 20)
    write(node, port, b"", b"medium")


def test_clients_that_ask_for_many_values_and_never_read(
    node: RunningNode, port: Port, attack: Callable[..., Attack]
) -> None:
    names = [b"%x" % number for number in range(900)]
    write(node, port, b"v" * 4000, *names)
    assert b"v" * 4000 in send(port.number(node), port.ask(names))
    with attack(port) as others, ExitStack() as stack:
        for _ in range(CLIENTS):
            UnreadingClient(stack, port.number(node), port.ask(names))
        others.last()


@pytest.mark.ordinary_cases("HTTP-240000", "peers-240000", "Redis-1000", "memcached-1000", "flags-1000")
@pytest.mark.parametrize("count", [1_000, 240_000, 520_000])
def test_requests_with_very_many_keys(
    node: RunningNode, port: Port, attack: Callable[..., Attack], count: int, is_full_run: bool
) -> None:
    """They are answered or refused."""
    raw = port.ask([b"kept"] * count)
    with attack(port):
        # The memcached port returns four million values, which takes minutes on a slow machine.
        for answer in concurrently(8 if is_full_run else 2, partial(send, port.number(node), raw), seconds=600):
            assert SERVED in answer or port.refusal.match(answer)


def test_more_clients_than_allowed(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    """Each is served or refused."""
    with attack(port), ExitStack() as stack:
        for _ in range(port.connections + 50):
            client = stack.enter_context(
                socket.create_connection(("127.0.0.1", port.number(node)), timeout=TIMEOUT_SECONDS)
            )
            client.sendall(port.ask([b"kept"]))
            answer = client.recv(65536)
            assert SERVED in answer or port.refusal.match(answer)


@pytest.mark.parametrize("length", [b"9" * 19, b"9" * 5000, b"-1", b"1e3"], ids=["19 digits", "5000", "-1", "1e3"])
def test_values_of_absurd_length(node: RunningNode, port: Port, attack: Callable[..., Attack], length: bytes) -> None:
    with attack(port, max_mib=32):
        for answer in concurrently(20, partial(send, port.number(node), port.claim(length) + b"v" * 1000)):
            assert port.refusal.match(answer)


def test_lines_without_an_end(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    endless = port.ask([b"kept"])[:4] + b"k" * (64 * MIB)
    with attack(port):
        for answer in concurrently(8, partial(send, port.number(node), endless)):
            assert not answer or port.refusal.match(answer)


def test_values_just_above_the_limit_are_refused(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    with attack(port):
        for number, (size, is_stored) in enumerate(((-1, True), (0, True), (1, False), (2, False))):
            value = b"%d" % number * (port.max_value_bytes + size)
            key = b"limit %d" % number if port.name == "peers" else b"limit%d" % number
            concurrently(8, partial(send, port.number(node), port.write(key, value)))
            assert holds(node, port, key, value) == is_stored
            # Together, these values would fill the map that the module's tests share.
            requests.delete(f"{node.url}/map", params={"k": [key, b"flags/" + key]}, timeout=TIMEOUT_SECONDS)


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_requests_in_pieces_of_any_size(
    node: RunningNode, port: Port, attack: Callable[..., Attack], size: int
) -> None:
    raw = port.write(b"pieces", b"v" * 1000) + port.ask([b"kept"]) + port.ask([b"pieces"])

    def send_pieces() -> bytes:
        with socket.create_connection(("127.0.0.1", port.number(node)), timeout=TIMEOUT_SECONDS) as client:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for start in range(0, len(raw), size):
                client.sendall(raw[start : start + size])
            client.shutdown(socket.SHUT_WR)
            answer = b""
            while piece := client.recv(65536):
                answer += piece
            return answer

    with attack(port):
        for answer in concurrently(20, send_pieces):
            assert answer.count(SERVED) == answer.count(b"v" * 1000) == 1


def test_thousands_of_requests_at_once(node: RunningNode, port: Port, attack: Callable[..., Attack]) -> None:
    with attack(port):
        for answer in concurrently(4, partial(send, port.number(node), port.ask([b"kept"]) * 2000)):
            assert answer.count(SERVED) == 2000


def test_node_releases_everything_afterwards() -> None:
    with RunningNode("--memcached-port=0", "--redis-port=0") as node, ExitStack() as stack:
        for port in PORTS:
            write(node, port, LARGE, b"large")
        resources, before = Resources(node), memory_mib(node, "VmRSS")
        for port in PORTS:
            for raw in (port.write(b"slow", LARGE)[:-100], port.ask([b"large"]) * 20, port.ask([b"large"])[:-10]):
                for _ in range(15):
                    UnreadingClient(stack, port.number(node), raw)
        wait_until(lambda: connections(node) > 100)
        stack.close()
        resources.wait_until_released()
        wait_until(lambda: memory_mib(node, "VmRSS") < before + 16, TIMEOUT_SECONDS, "the memory")
