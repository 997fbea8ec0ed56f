"""Memory of a node's process, as the system reports it. Linux with glibc."""

import pytest
import requests

from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, resident

pytestmark = pytest.mark.cpu

NO_AUTOMATIC_TRIM = {
    "MALLOC_MMAP_THRESHOLD_": "33554432",
    "MALLOC_TRIM_THRESHOLD_": "1073741824",
    "MALLOC_ARENA_MAX": "1",
}
"""With these settings glibc returns no memory to the system by itself."""


def test_memory_of_deleted_values_is_returned_to_the_system() -> None:
    with RunningNode(environ=NO_AUTOMATIC_TRIM) as node:
        pid, before = node.process.pid, resident(node.process.pid)
        keys = [f"large {number}" for number in range(40)]
        for key in keys:
            assert node.put(key, bytes(MIB)) == 201
        assert resident(pid) - before > 40 * MIB
        response = requests.delete(f"{node.url}/map", params=[("k", key) for key in keys], timeout=10)
        assert response.status_code == 204
        wait_until(lambda: resident(pid) - before < 20 * MIB, 30, "memory returned to the system")
