"""`GET /usage`."""

import json

from gossip.keyspace.attributes import make_attributes
from tests.unit.frontends.http.api import Api, text_of


def usage_of(api: Api) -> dict:
    return json.loads(text_of(api.get("/usage")))


def test_usage_of_an_empty_map() -> None:
    assert usage_of(Api()) == {
        "keys": 0,
        "bytes": 0,
        "unevictableBytes": 0,
        "keptBytes": 0,
        "maxValueBytes": 8388608,
        "prefixes": [],
        "largest": [],
    }


def test_usage_names_prefixes_and_the_largest_values_as_they_are_now() -> None:
    api = Api()
    api.store.put("report/März".encode(), bytes(100))
    assert usage_of(api)["prefixes"] == [
        {"prefix": "report/", "keys": 1, "bytes": 112, "unevictableBytes": 112, "keptBytes": 0}
    ]
    api.store.write(b"page:1", bytes(200), make_attributes(0, evictable=True))
    usage = usage_of(api)
    assert (usage["keys"], usage["unevictableBytes"]) == (2, 112)
    assert usage["largest"] == [
        {"key": "page:1", "valueBytes": 200, "evictable": True},
        {"key": "report/März", "valueBytes": 100, "evictable": False},
    ]
