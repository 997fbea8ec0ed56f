"""Measures the memory of a node that stores a Redis client's sessions, for the table in `docs/sizing.md`."""

import socket

from bench.common import IMAGE_ENVIRON, argument_parser
from tests.support.nodes import RunningNode
from tests.support.probes import MIB, resident
from tests.support.resp import encode

KEY = b"session:%032x"
BATCH = 1_000
TTL_SECONDS = 86_400


def main(arguments: list[str]) -> None:
    parser = argument_parser("sessions", __doc__)
    parser.add_argument(
        "--counts", type=int, nargs="+", default=[10_000, 50_000, 100_000, 200_000], help="numbers of sessions"
    )
    parser.add_argument("--bytes", type=int, default=300, help="size of key and value; default 300")
    options = parser.parse_args(arguments)
    value = b"v" * (options.bytes - len(KEY % 0))
    print(f"| sessions of {options.bytes} bytes | memory of the node |\n| ---: | ---: |")
    with RunningNode("--redis-port=0", "--redis-wait=0", environ=IMAGE_ENVIRON) as node:
        written = 0
        with socket.create_connection(("127.0.0.1", node.redis_port)) as client, client.makefile("rb") as replies:
            for count in sorted(options.counts):
                while written < count:
                    keys = [KEY % number for number in range(written, written + BATCH)]
                    client.sendall(b"".join(encode(b"SET", key, value, b"EX", TTL_SECONDS) for key in keys))
                    assert all(replies.readline() == b"+OK\r\n" for _ in keys)
                    written += BATCH
                assert node.stats()["nEvictions"] == "0"
                print(f"| {count:,} | {resident(node.process.pid) / MIB:,.0f} MiB |", flush=True)
