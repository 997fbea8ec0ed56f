"""Measures the memory of a node that keeps sessions for a client of Redis, for the table in `docs/sizing.md`.

python bench/sessions.py [--counts 10000 50000 100000 200000] [--bytes 300]
"""

import argparse
import socket
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.support.nodes import RunningNode
from tests.support.probes import MIB, resident

KEY = b"session:%032x"
BATCH = 1_000
DAY = b"86400"


def command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--counts", type=int, nargs="+", default=[10_000, 50_000, 100_000, 200_000])
    parser.add_argument("--bytes", type=int, default=300, help="size of key and value; default 300")
    options = parser.parse_args()
    value = b"v" * (options.bytes - len(KEY % 0))
    environ = {"MALLOC_ARENA_MAX": "2"}  # as in the image
    print(f"| sessions of {options.bytes} bytes | memory of the node |\n| ---: | ---: |")
    with RunningNode("--redis-port=0", "--redis-wait=0", environ=environ) as node:
        written = 0
        with socket.create_connection(("127.0.0.1", node.redis_port)) as client, client.makefile("rb") as replies:
            for count in sorted(options.counts):
                while written < count:
                    keys = [KEY % number for number in range(written, written + BATCH)]
                    client.sendall(b"".join(command(b"SET", key, value, b"EX", DAY) for key in keys))
                    assert all(replies.readline() == b"+OK\r\n" for _ in keys)
                    written += BATCH
                assert node.stats()["nEvictions"] == "0"
                print(f"| {count:,} | {resident(node.process.pid) / MIB:,.0f} MiB |", flush=True)


if __name__ == "__main__":
    main()
