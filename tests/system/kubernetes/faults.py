"""Faults of the cluster: a machine without power, a partition, and no DNS."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager


def switch_dns(script: str, state: str) -> None:
    """Stops the cluster's DNS server (`off`), or starts it again (`on`)."""
    subprocess.run([script, "dns", state], check=True, timeout=60)


def switch(script: str, state: str, machine: str) -> None:
    """Cut the power of a machine (`off`), or start it again (`on`)."""
    subprocess.run([script, state, machine], check=True, timeout=60)


def switch_dns_cache(script: str, state: str) -> None:
    """Lets the cluster's DNS server cache its answers for 30 s (`on`), or ends that (`off`)."""
    subprocess.run([script, "cache", state], check=True, timeout=60)


@contextmanager
def partition(script: str, machine: str) -> Iterator[None]:
    """During the block, the sidecars on a machine reach no others. Their probes still pass."""
    subprocess.run([script, "cut", machine], check=True, timeout=60)
    try:
        yield
    finally:
        subprocess.run([script, "repair", machine], check=True, timeout=60)
