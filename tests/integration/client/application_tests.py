"""An application's tests, which `test_testing.py` runs in this order, with the developer's node in GOSSIPCAR_URL.

The developer's node needs the token in GOSSIPCAR_TOKEN_FILE, and has the key `cart/real`.
"""

import asyncio
import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from unittest.mock import patch
from uuid import uuid4

import pytest

from gossip.client import AsyncClient, Client, NotReachable, connections
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports

DEVELOPERS_URL = os.environ["GOSSIPCAR_URL"]
OPTIONS = {"timeout": 10, "token": Path(os.environ["GOSSIPCAR_TOKEN_FILE"]).read_text()}

connections.DEFAULT_URLS = (DEVELOPERS_URL,)
with patch.dict(os.environ, GOSSIPCAR_URL=""):
    on_localhost = Client(**OPTIONS)
client, async_client, explicit = Client(**OPTIONS), AsyncClient(**OPTIONS), Client(DEVELOPERS_URL, **OPTIONS)
lazy_client = cache(lambda: Client(**OPTIONS))
run = asyncio.new_event_loop().run_until_complete

carts, explicit_carts = client.follow("cart/"), explicit.follow("cart/")
async_watch = run(async_client.watch("cart/first", values=True).__aenter__())
client.keep("presence/import", "online", ttl=0.6)


def read_by_each(key):
    """Returns the set of values that the clients without a URL read."""
    return {client.get(key), on_localhost.get(key), Client(**OPTIONS).get(key), run(async_client.get(key))}


def node_id(client):
    key = str(uuid4())
    client.put(key, "")
    return client.entry(key).origin


@pytest.fixture
def empty_carts():
    client.delete_prefix("cart/")
    yield
    client.delete_prefix("cart/")


def test_clients_connect_to_the_developers_node_before_a_fixture():
    assert read_by_each("cart/real") == {b"tea"}


def test_clients_streams_and_subprocesses_move_to_the_private_node(empty_carts, gossipcar):
    subprocess.run([sys.executable, ROOT / "gossipcar.py", "put", "cart/first", "milk"], check=True)
    assert gossipcar.client.get("cart/first") == lazy_client().get("cart/first") == b"milk"
    assert read_by_each("cart/first") == {b"milk"}
    wait_until(lambda: carts.copy() == {"cart/first": b"milk"})
    wait_until(lambda: run(asyncio.wait_for(anext(async_watch), 20)).key == "cart/first")
    wait_until(lambda: gossipcar.client.get("presence/import"))
    assert (explicit.get("cart/real"), explicit_carts.copy()) == (b"tea", {"cart/real": b"tea"})
    client.keep("presence/never-closed", "online", ttl=0.3)


def test_clients_move_again_and_a_test_can_choose_any_address_but_the_developers(monkeypatch, gossipcar_cluster):
    first, second, _ = (node.client for node in gossipcar_cluster)
    first.put("cart/second", "rice")
    assert read_by_each("cart/second") == {b"rice"}
    assert node_id(lazy_client()) == node_id(first)
    wait_until(lambda: carts.copy() == {"cart/second": b"rice"})

    monkeypatch.setenv("GOSSIPCAR_URL", gossipcar_cluster[1].url)
    assert node_id(Client(**OPTIONS)) == node_id(second)
    monkeypatch.setenv("GOSSIPCAR_URL", f"http://127.0.0.1:{free_ports(1)[0]}")
    with pytest.raises(NotReachable):
        Client(**OPTIONS).get("cart/second")
    for url in (DEVELOPERS_URL, f"{DEVELOPERS_URL}/"):  # as an application does that loads its `.env`
        monkeypatch.setenv("GOSSIPCAR_URL", url)
        assert read_by_each("cart/second") == {b"rice"}


class TestOwnFixtureOfTheSameName:
    @pytest.fixture(autouse=True)
    def settings(self, monkeypatch):
        monkeypatch.setenv("COLOUR", "blue")

    @pytest.fixture
    def gossipcar(self):
        return os.environ.get("COLOUR")

    def test_it_keeps_its_place_in_the_order(self, gossipcar):
        assert gossipcar == "blue"


def test_clients_return_to_the_developers_node():
    assert os.environ["GOSSIPCAR_URL"] == DEVELOPERS_URL
    assert read_by_each("cart/real") == {b"tea"}
    assert lazy_client().get("cart/real") == b"tea"
    wait_until(lambda: carts.copy() == {"cart/real": b"tea"})
    for _ in range(2):  # long enough for a renewal of each kept key
        explicit.delete("presence/import")
        wait_until(lambda: explicit.get("presence/import"))
    assert explicit.get("presence/never-closed") is None
