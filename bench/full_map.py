"""Measures the memory of a node whose map is full, for the rules in `docs/operate/sizing.md`.

"Memory when full" is the resident memory after clients have filled the map to MAX_STORE_BYTES. "Memory at most" is the
peak of a node that copies twice as much from a peer, as it may after a network partition.
"""

import json

import requests

from bench.common import argument_parser
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, peak_memory, resident

KEY_BYTES = 11
BATCH = 1_000


def fill(node: RunningNode, entry_bytes: int) -> int:
    """Writes entries of `entry_bytes` (key and value) until the node is full, and returns the number written."""
    written = 0
    value = "v" * (entry_bytes - KEY_BYTES)
    with requests.Session() as session:
        while True:
            values = {f"{number:0{KEY_BYTES}}": {"value": value} for number in range(written, written + BATCH)}
            headers = {"Content-Type": "application/json"}
            response = session.post(f"{node.url}/map", json.dumps(values), headers=headers, timeout=60)
            if response.status_code == 507:
                return written
            assert response.status_code == 200, response.text
            written += BATCH


def main(arguments: list[str]) -> None:
    parser = argument_parser("full-map", __doc__)
    parser.add_argument("--mebibytes", type=int, nargs="+", default=[16, 64], help="default 16 64")
    parser.add_argument("--entry-bytes", type=int, default=111, help="size of key and value; default 111")
    options = parser.parse_args(arguments)
    print("| `MAX_STORE_BYTES` | entries when full | memory when full | memory at most |\n| ---: | --- | ---: | ---: |")
    for size in options.mebibytes:
        with RunningNode(f"--max-store-bytes={size}Mi") as node:
            entries = fill(node, options.entry_bytes)
            full = resident(node.process.pid)
        with RunningNode(f"--max-store-bytes={2 * size}Mi") as peer:
            fill(peer, options.entry_bytes)
            flags = f"--max-store-bytes={size}Mi", f"--peers=127.0.0.1:{peer.peer_port}"
            with RunningNode(*flags) as node:
                ready = f"{node.peer_url}/readyz"
                wait_until(lambda: requests.get(ready, timeout=60).status_code == 200, 600, "a copy of the map")  # noqa: B023
                peak = peak_memory(node.process.pid)
                assert int(node.stats()["entries"]) > 1.9 * entries
        row = f"{size} MiB | {entries:,} of {options.entry_bytes} bytes | {full / MIB:,.0f} MiB | {peak / MIB:,.0f} MiB"
        print(f"| {row} |", flush=True)
