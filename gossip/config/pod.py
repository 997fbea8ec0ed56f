"""Facts about the Kubernetes pod in which the node runs, which it can find out without the Kubernetes API."""

import re

from gossip.parsing.address import is_ip

HOSTS_FILE = "/etc/hosts"

_KUBELET_HEADER = "# Kubernetes-managed hosts file."
"""The first line of a pod's hosts file. Pods in the host network have another one, and no line with their address."""

_GENERATED = "[bcdfghjklmnpqrstvwxz24-9]"
"""A character of the hashes and random suffixes that Kubernetes appends to names."""

_POD_NAMES = (
    ("Deployment", rf"(.+)-{_GENERATED}{{6,10}}-{_GENERATED}{{5}}"),
    # A pod's name has at most 63 characters, so a long name leaves room for only a part of the hash, or none.
    ("Deployment", rf"(?=.{{63}}$)(.+?)(?:-{_GENERATED}{{0,10}})?{_GENERATED}{{5}}"),
    # In the host network, a pod has its machine's name, such as `ip-10-0-1-23`.
    ("StatefulSet", r"(?!.*(?:-[0-9]+){4}$)(.+)-[0-9]{1,4}"),
)
"""Kinds of workloads, and patterns for their pods' names. The group is the workload's name."""


def workload_of(pod_name: str) -> str | None:
    """Returns the workload that a pod's name shows, such as `Deployment shop`; None for any other name."""
    for kind, pattern in _POD_NAMES:
        if match := re.fullmatch(pattern, pod_name):
            return f"{kind} {match[1]}"
    return None


def pod_ip(host_name: str) -> str:
    """Returns the pod's primary IP address, which the kubelet lists in the hosts file under `host_name`.

    Returns an empty string outside Kubernetes, and in the host network.
    """
    try:
        with open(HOSTS_FILE, encoding="utf-8", errors="replace") as file:
            if file.readline().strip() != _KUBELET_HEADER:
                return ""
            rows = [line.split() for line in file]
    except OSError:
        return ""
    return next((row[0] for row in rows if host_name in row[1:] and is_ip(row[0])), "")
