"""With the manual's pool and middleware, gin's users stay logged in when their sidecar crashes."""

import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import pytest

from tests.compat.applications import OUTAGE_SECONDS
from tests.compat.services.builds import build_go
from tests.compat.services.shops import Browser, Command, Services
from tests.support.deployment import Deployment
from tests.support.fakes import Acceptor

pytestmark = pytest.mark.cpu


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    (binary,) = build_go(tmp_path_factory.mktemp("gin"), "gin")
    return lambda redis_port, port: [binary, f"127.0.0.1:{redis_port}", f"127.0.0.1:{port}"]


@pytest.fixture(scope="module")
def deployment() -> Iterator[Deployment]:
    with Deployment() as deployment:
        yield deployment


@contextmanager
def cutting_proxy(redis_port: int, cuts_next_read: threading.Event) -> Iterator[int]:
    """Yields a port that leads to the Redis port. If the event is set, the next `GET` ends its connection instead."""

    def relay(client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", redis_port)) as node:
            while request := client.recv(2**16):  # the shop awaits each reply, and both fit into one packet
                if b"\r\nGET\r\n" in request and cuts_next_read.is_set():
                    cuts_next_read.clear()
                    return
                node.sendall(request)
                client.sendall(node.recv(2**16))

    with closing(Acceptor(lambda client: threading.Thread(target=relay, args=(client,)).start())) as acceptor:
        acceptor.start()
        yield acceptor.port


def test_request_waits_for_a_killed_sidecar(command: Command, deployment: Deployment) -> None:
    with Services(command, [node.redis_port for node in deployment.nodes]) as shops, ThreadPoolExecutor() as threads:
        first, second, third = shops.urls
        ann = Browser()
        assert [ann.get(f"{second}/login/ann"), ann.get(f"{first}/cart/tea")] == ["ann", "tea"]
        with deployment.killed(0):
            cart = threads.submit(ann.get, f"{first}/cart/milk")
            time.sleep(OUTAGE_SECONDS)
        assert [cart.result(), ann.get(f"{third}/user")] == ["tea,milk", "ann"]


def test_read_that_a_crash_cuts_off_fails_its_request_and_keeps_the_session(
    command: Command, deployment: Deployment
) -> None:
    cuts_next_read = threading.Event()
    with cutting_proxy(deployment.nodes[0].redis_port, cuts_next_read) as port, Services(command, [port]) as shops:
        (url,), ann = shops.urls, Browser()
        assert [ann.get(f"{url}/login/ann"), ann.get(f"{url}/cart/tea")] == ["ann", "tea"]
        cuts_next_read.set()
        replies = [ann.get(f"{url}/{path}") for path in ("cart/milk", "cart/jam", "user")]
    assert replies == ["status 503", "tea,jam", "ann"]


def test_user_with_an_invalid_cookie_can_log_in(command: Command, deployment: Deployment) -> None:
    with Services(command, [deployment.nodes[0].redis_port]) as shops:
        (url,), ann = shops.urls, Browser()
        ann.cookies["session"] = "signed-with-an-earlier-secret"
        assert [ann.get(f"{url}/{path}") for path in ("user", "login/ann", "user")] == ["anonymous", "ann", "ann"]
