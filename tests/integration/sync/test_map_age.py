"""Each node tells since when the map exists, and the node that began it has logged that."""

import time

from tests.support.cluster import start_node
from tests.support.commands import run_command
from tests.support.mentions import Mentions
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports

STARTED = 'level=info logger=gossip msg="started an empty map"'


def ready_node(port, peers):
    node = start_node(port, peers, ROOT)
    wait_until(node.is_ready)
    return node


def test_age_outlasts_the_first_node_but_not_the_last():
    ports = free_ports(2)
    with ready_node(ports[0], ports[:1]) as first:
        since = first.stats()["mapSince"]
        assert STARTED in first.log
        time.sleep(1)  # the statistic has whole seconds
        with ready_node(ports[1], ports) as second:
            first.kill()
            assert (second.stats()["mapSince"], STARTED in second.log) == (since, False)
            (line,) = [
                line for line in run_command(second.url, "doctor")[1].decode().splitlines() if "exists since" in line
            ]
            # The second node can't know whether the first began empty, or with a partial copy.
            assert " ".join(line.split()) == Mentions(f"ok map: exists since {since}", "may be lost")
    with ready_node(ports[0], ports[:1]) as third:
        assert (third.stats()["mapSince"] > since, STARTED in third.log) == (True, True)
