"""Compares the port for clients of Redis with Redis, as blocking clients see them.

    python bench/redis.py [--clients 1 8 64] [--runs 5] [--seconds 1] [--beside FOLDER] [FLAGS OF THE NODE]

`--beside` names a folder with another version, which is measured in turn with this one. Needs redis-server. The clients
are those of `bench/closed_loop.py`, and every figure is a median of interleaved runs. Writes don't wait for peers, as
there are none.
"""

import shutil
import socket
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.closed_loop import VALUE, Load, redis
from bench.memcached import KEYS, Server, compare, options_of
from tests.support.nodes import ROOT, RunningNode
from tests.support.resp import connected, encode

TARGETS = {"GET": 0.8, "SET": 0.7, "INCR": 0.7, "MGET of 100 keys": 0.3, "pipeline of 100": 0.1, "PUBLISH": 0.7}
"""The least ratio of a node's rate to that of Redis, as beside memcached. A pipeline is one request. Redis needs little
more than a microsecond for each of its commands."""

FOUND = b"$%d\r\n%b\r\n" % (len(VALUE), VALUE)


def loads(server: Server) -> dict[str, Load]:
    """Returns what clients send, by name."""
    pipeline = b"".join(encode("SET", key, VALUE) + encode("GET", key) for key in KEYS[:50])
    found = [
        Load("GET", *server, (encode("GET", "key01"),), FOUND),
        Load("SET", *server, (encode("SET", "key01", VALUE),), b"+OK\r\n"),
        Load("INCR", *server, (encode("INCR", "number"),), b":"),
        Load("MGET of 100 keys", *server, (encode("MGET", *KEYS),), b"*100\r\n", len(b"*100\r\n" + FOUND * 100)),
        Load("pipeline of 100", *server, (pipeline,), b"+OK\r\n" + FOUND, len((b"+OK\r\n" + FOUND) * 50)),
        Load("PUBLISH", *server, (encode("PUBLISH", "channel", VALUE),), b":1\r\n"),
    ]
    return {load.name: load for load in found}


def prepare(server: Server, stack: ExitStack) -> None:
    """Writes the values, and starts a subscriber that reads as fast as it can."""
    with connected(server.port) as client:
        for key in KEYS:
            assert client.ask("SET", key, VALUE) == "+OK"
    subscriber = stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
    subscriber.sendall(encode("SUBSCRIBE", "channel"))
    assert subscriber.recv(100)

    def read() -> None:
        while subscriber.recv(2**18):
            pass

    threading.Thread(target=read, daemon=True).start()


def main() -> None:
    options, flags = options_of(__doc__)
    if not shutil.which("redis-server"):
        raise SystemExit("redis-server is needed: apt-get install redis-server")
    with ExitStack() as stack:
        servers = {}
        for name, root in {"node": ROOT, **({"other": options.beside.resolve()} if options.beside else {})}.items():
            node = stack.enter_context(RunningNode("--redis-port=0", *flags, root=root))
            servers[name] = Server(node.process.pid, node.redis_port)
        servers["Redis"] = Server(*stack.enter_context(redis()))
        for server in servers.values():
            prepare(server, stack)
        compare(servers, loads, TARGETS, options)


if __name__ == "__main__":
    main()
