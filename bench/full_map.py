"""Measures the memory of a node whose map is full, for the table in `docs/sizing.md`.

    python bench/full_map.py [--mebibytes 16 64 256] [--entry-bytes 111]

"When full" is after clients have filled the map to MAX_STORE_BYTES. "At most" is the peak of a node that copies twice
as much from a peer.
"""

import argparse
import json
import sys
from pathlib import Path

import requests

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, peak_memory, resident

KEY_BYTES = 11
BATCH = 1_000


def fill(node: RunningNode, entry_bytes: int) -> int:
    """Write entries until the node refuses them, and return their number."""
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, nargs="+", default=[16, 64, 256], help="default 16 64 256")
    parser.add_argument("--entry-bytes", type=int, default=111, help="size of key and value; default 111")
    options = parser.parse_args()
    environ = {"MALLOC_ARENA_MAX": "2"}  # as in the image
    print("| `MAX_STORE_BYTES` | entries when full | memory when full | memory at most |\n| ---: | --- | ---: | ---: |")
    for size in options.mebibytes:
        with RunningNode(f"--max-store-bytes={size}Mi", environ=environ) as node:
            entries = fill(node, options.entry_bytes)
            full = resident(node.process.pid)
        with RunningNode(f"--max-store-bytes={2 * size}Mi", environ=environ) as peer:
            fill(peer, options.entry_bytes)
            flags = f"--max-store-bytes={size}Mi", f"--peers=127.0.0.1:{peer.peer_port}"
            with RunningNode(*flags, environ=environ) as node:
                ready = f"{node.peer_url}/readyz"
                wait_until(lambda: requests.get(ready, timeout=60).status_code == 200, 600, "a copy of the map")  # noqa: B023
                most = peak_memory(node.process.pid)
                assert int(node.stats()["entries"]) > 1.9 * entries
        row = f"{size} MiB | {entries:,} of {options.entry_bytes} bytes | {full / MIB:,.0f} MiB | {most / MIB:,.0f} MiB"
        print(f"| {row} |", flush=True)


if __name__ == "__main__":
    main()
