"""Facts about the Kubernetes pod in which the node runs, which it can find out without the Kubernetes API."""

from gossip.parsing.address import is_ip

HOSTS_FILE = "/etc/hosts"

_KUBELET_HEADER = "# Kubernetes-managed hosts file."
"""The first line of a pod's hosts file. Pods in the host network have another one, and no line with their address."""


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
