"""Finds the rivals' servers and clients. No requirements file lists them, because only this benchmark needs them."""

import shutil
from importlib.util import find_spec

_SERVERS = {
    "etcd": "run `apt-get install etcd-server`, or `micromamba install -c conda-forge etcd`",
    "nats-server": "run `apt-get install nats-server`, and add /usr/sbin to the PATH",
}
_CLIENTS = {"aetcd": "aetcd", "nats": "nats-py"}
"""The package of each module."""


def missing_packages() -> list[str]:
    """Returns a line for each missing server or client, which says how to install it."""
    servers = [f"{name} is not on the PATH: {remedy}" for name, remedy in _SERVERS.items() if not shutil.which(name)]
    clients = [package for module, package in _CLIENTS.items() if not find_spec(module)]
    return servers + [f"{package} is not installed: run `python -m pip install {package}`" for package in clients]
