"""`POST /limit`: answers, headers and wrong parameters."""

import pytest

from gossip.clock import MICROS
from gossip.store.table import StoreLimits
from tests.unit.frontends.http.api import Api, outcome


def test_requests_within_the_limit_are_allowed() -> None:
    api = Api()
    api.wall.now -= api.wall.now % (60 * MICROS)
    policy = ("RateLimit-Policy", '"default";q=2;w=60')
    responses = [api.post("/limit?k=user/42&max=2&per=60") for _ in range(3)]
    assert [response.status for response in responses] == [200, 200, 429]
    assert [response.headers for response in responses] == [
        (policy, ("RateLimit", '"default";a=1;w=60')),
        (policy, ("RateLimit", '"default";a=0;w=60')),
        (policy, ("RateLimit", '"default";a=0;w=60'), ("Retry-After", "75")),
    ]
    api.wall.now += 75 * MICROS
    assert api.post("/limit?k=user/42&max=2&per=60").status == 200


def test_cost() -> None:
    api = Api()
    assert [api.post(f"/limit?k=a&max=5&per=60&cost={cost}").status for cost in (3, 3, 0, 2, 0)] == [
        200,
        429,
        200,
        200,
        429,
    ]


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ("max=5&per=60", "name one key"),
        ("k=a&k=b&max=5&per=60", "name one key"),
        (f"k={'a' * 65_511}&max=5&per=60", "name one key, with up to 65510 bytes"),
        ("k=a&per=60", "max must be"),
        ("k=a&max=0&per=60", "max must be"),
        ("k=a&max=1e3&per=60", "max must be"),
        ("k=a&max=5", "per must be"),
        ("k=a&max=5&per=0.5", "per must be"),
        ("k=a&max=5&per=86401", "per must be a whole number"),
        ("k=a&max=5&per=60&cost=6", "cost must be"),
        ("k=a&max=5&per=60&cost=-1", "cost must be"),
    ],
)
def test_wrong_parameters_are_refused(query: str, problem: str) -> None:
    status, text = outcome(Api().post(f"/limit?{query}"))
    assert status == 422
    assert text.startswith(problem)


def test_longest_key() -> None:
    assert Api().post(f"/limit?k={'a' * 65_510}&max=5&per=86400").status == 200


def test_full_store_and_stopping_node_say_so() -> None:
    api = Api(limits=StoreLimits(store_bytes=5))
    assert api.post("/limit?k=user/42&max=5&per=60").status == 507
    api.store.start_draining()
    assert api.post("/limit?k=a&max=5&per=60").status == 503
