"""A rollout between 0.15 and this version with default settings, in which old and new defaults meet."""


import pytest

from tests.support.cluster import are_in_sync, peers_flag, start_node
from tests.support.commands import doctor
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out

FLAGS = "--redis-port=0", "--memcached-port=0", "--bootstrap-policy=strict"


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return check_out("0.15.0", tmp_path_factory)


@pytest.fixture
def old_and_new(release):
    ports = free_ports(2)
    with start_node(ports[0], ports, release, *FLAGS) as old, start_node(ports[1], ports, ROOT, *FLAGS) as new:
        wait_until(lambda: old.is_ready() and new.is_ready() and are_in_sync([old, new]))
        yield old, new


def test_doctor_does_not_warn_of_the_old_default_of_memcached_wait(old_and_new):
    old, new = old_and_new
    ports = f"--client-port={new.client_port}", f"--peer-port={new.peer_port}"
    (line,) = doctor(*ports, peers_flag([old.peer_port, new.peer_port]), *FLAGS).about("settings")[1:]
    assert line.startswith("ok settings: the peer ")
    assert " has MEMCACHED_WAIT=0, and this node all, the defaults of their releases: until the rollout ends," in line
