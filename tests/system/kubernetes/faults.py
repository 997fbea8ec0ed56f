"""Faults of the cluster: a machine without power, a partition, and no DNS.

A partition affects one pod. The other faults affect all namespaces, so their tests need the marker `alone`.
"""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.system.kubernetes.application import Document


def switch_dns(script: str, state: str) -> None:
    """Stops the cluster's DNS server (`off`), or starts it again (`on`)."""
    subprocess.run([script, "dns", state], check=True, timeout=60)


def switch(script: str, state: str, machine: str) -> None:
    """Cut the power of a machine (`off`), or start it again (`on`)."""
    subprocess.run([script, state, machine], check=True, timeout=60)


@contextmanager
def partition(script: str, pod: Document) -> Iterator[None]:
    """During the block, a pod's sidecar neither reaches others, nor they it. Its probes still pass."""
    place = pod["spec"]["nodeName"], pod["status"]["podIP"]
    subprocess.run([script, "cut", *place], check=True, timeout=60)
    try:
        yield
    finally:
        subprocess.run([script, "repair", *place], check=True, timeout=60)
