"""Mocks of the clients, as an application's tests make them."""

import asyncio
from typing import get_type_hints
from unittest.mock import AsyncMock, MagicMock, Mock, create_autospec

import pytest

from gossip.client import AsyncClient, Client, Written

METHODS = {name for name in dir(Client) if not name.startswith("_")}
NOT_AWAITED = {"close", "entries", "export_records", "follow", "keep", "keys", "subscribe", "watch"}

each_mock = pytest.mark.parametrize(
    "mock_of",
    [
        pytest.param(lambda kind: Mock(spec=kind), id="Mock"),
        pytest.param(lambda kind: MagicMock(spec_set=kind()), id="MagicMock of an instance"),
        pytest.param(lambda kind: create_autospec(kind, instance=True), id="autospec", marks=pytest.mark.slow),
    ],
)


def awaited_methods(mock):
    return {name for name in METHODS if isinstance(getattr(mock, name), AsyncMock)}


@each_mock
def test_mock_of_the_blocking_client_returns_no_coroutines(mock_of):
    client = mock_of(Client)
    assert awaited_methods(client) == set()
    client.get.return_value = b"blue"
    assert client.get("colour") == b"blue"


@each_mock
def test_mock_of_the_async_client_is_awaited_like_the_client(mock_of):
    client = mock_of(AsyncClient)
    assert awaited_methods(client) == METHODS - NOT_AWAITED
    client.get.return_value = b"blue"
    assert asyncio.run(client.get("colour")) == b"blue"


@pytest.mark.slow
def test_autospec_checks_arguments():
    client = create_autospec(Client)()
    client.put("colour", "blue", ttl=5)
    client.put.assert_called_once_with(key="colour", value="blue", ttl=5)
    with pytest.raises(TypeError, match="'expiry'"):
        client.put("colour", "blue", expiry=5)
    with pytest.raises(TypeError, match="'ttl'"):
        client.get_or_compute("report", str)


def test_blocking_methods_have_type_hints():
    hints = {name: get_type_hints(getattr(Client, name)) for name in METHODS}
    assert hints["put"]["return"] is Written
