"""Faults of the cluster: a machine without power, and no DNS."""

import subprocess


def switch_dns(script: str, state: str) -> None:
    """Stops the cluster's DNS server (`off`), or starts it again (`on`)."""
    subprocess.run([script, "dns", state], check=True, timeout=60)


def switch(script: str, state: str, machine: str) -> None:
    """Cut the power of a machine (`off`), or start it again (`on`)."""
    subprocess.run([script, state, machine], check=True, timeout=60)
