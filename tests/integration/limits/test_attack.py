"""A failure in a thread of an attack fails its test."""

from collections.abc import Callable

import pytest
import requests

from tests.support.hostile.attack import SERVED, Attack, concurrently
from tests.support.nodes import RunningNode

pytestmark = pytest.mark.cpu


def test_exception_of_an_attacking_thread_is_raised() -> None:
    numbers = iter((1, 0, 1, 1))
    with pytest.raises(ZeroDivisionError):
        concurrently(4, lambda: 1 // next(numbers))


def test_refusal_of_the_normal_client_is_raised(node: RunningNode, attack: Callable[..., Attack]) -> None:
    with pytest.raises(AssertionError, match="a client was answered b'HTTP"), attack():
        requests.delete(f"{node.url}/map?k=kept", timeout=10)
    node.put("kept", SERVED)
