"""Conditional requests with the `If-…` headers (RFC 9110, section 13)."""

import pytest

from gossip.clock import MICROS
from gossip.store.entries.entry import Entry
from tests.support.fakes import NOON, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome

ETAG = '"1700000000700000-0000000000000001"'
OTHER_ETAG = '"1700000000700000-0000000000000002"'
WRITTEN = "Tue, 14 Nov 2023 22:13:20 GMT"
BEFORE = "Tue, 14 Nov 2023 22:13:19 GMT"


@pytest.fixture
def api() -> Api:
    """Provides an API whose key `a` has the value 5, with the ETag and the date in this module's constants."""
    api = Api()
    api.wall.now = NOON + 700_000
    api.put("/map/a", b"5")
    return api


def date_of(api: Api, key: str) -> str:
    return dict(api.get(f"/map/{key}").headers)["Last-Modified"]


def test_write_with_the_date_of_an_older_value_changes_nothing(api: Api) -> None:
    date = date_of(api, "a")
    api.wall.now += 2 * MICROS
    api.put("/map/a", b"newer")
    assert outcome(api.put("/map/a", b"mine", If_Unmodified_Since=date)) == (
        412,
        Like("... doesn't match the condition ..."),
    )
    assert text_of(api.get("/map/a")) == "newer"


HOLDS = [
    {"If_Match": "*"},
    {"If_Match": f"{OTHER_ETAG}, {ETAG}"},
    {"If_None_Match": OTHER_ETAG},
    {"If_Unmodified_Since": WRITTEN},
    {"If_Unmodified_Since": BEFORE, "If_Match": ETAG},
    {"If_Unmodified_Since": f"{BEFORE}, {BEFORE}"},
    {"If_Unmodified_Since": "Tue, 14 Nov 2023 22:13:19 CET"},
    {"If_Unmodified_Since": "2023-11-14 22:13:19"},
    {"If_Unmodified_Since": ""},
    {"If_Modified_Since": WRITTEN},
]
FAILS = [
    {"If_Match": OTHER_ETAG},
    {"If_Match": f"W/{ETAG}"},
    {"If_None_Match": "*"},
    {"If_None_Match": f"W/{ETAG}"},
    {"If_Unmodified_Since": BEFORE},
    {"If_Unmodified_Since": "Tuesday, 14-Nov-23 22:13:19 GMT"},
    {"If_Unmodified_Since": "Tue Nov 14 22:13:19 2023"},
    {"If_Unmodified_Since": WRITTEN, "If_Match": OTHER_ETAG},
    {"If_Unmodified_Since": WRITTEN, "If_None_Match": "*"},
]


@pytest.mark.parametrize("headers", HOLDS + FAILS)
@pytest.mark.parametrize(
    ("method", "target", "body"),
    [
        ("PUT", "/map/a", b"new"),
        ("PUT", "/map?k=a", b"new"),
        ("DELETE", "/map/a", None),
        ("DELETE", "/map?k=a", None),
        ("POST", "/map", b'{"a": {"value": "new"}}'),
        ("POST", "/map?k=a&add=1", None),
        ("POST", "/map?k=a&renew=5", None),
    ],
)
def test_write_is_made_if_its_condition_holds(
    api: Api, method: str, target: str, body: bytes | None, headers: dict[str, str]
) -> None:
    before = api.store.fingerprint()
    status = api.request(method, target, body, **headers).status
    assert (status == 412) is (headers in FAILS)
    assert (api.store.fingerprint() == before) is (headers in FAILS)


@pytest.mark.parametrize(
    ("headers", "status"),
    [({"If_None_Match": "*"}, 201), ({"If_Unmodified_Since": BEFORE}, 201), ({"If_Match": "*"}, 412)],
)
@pytest.mark.parametrize("path", ["/map/", "/map?k="])
def test_condition_for_an_absent_key(api: Api, path: str, headers: dict[str, str], status: int) -> None:
    assert api.put(f"{path}absent", **headers).status == status


def test_condition_must_hold_for_each_key(api: Api) -> None:
    both = b'{"a": {"value": "1"}, "b": {"value": "2"}}'
    assert api.request("POST", "/map", both, If_None_Match="*").status == 412
    assert api.request("POST", "/map", both, If_Match="*").status == 412
    assert api.delete("/map?k=a&k=b", If_Match="*").status == 412
    assert api.values() == {b"a": b"5"}


def test_counter_is_not_created_if_it_must_exist(api: Api) -> None:
    assert api.request("POST", "/map?k=hits&add=1", If_Match="*").status == 412
    assert api.get("/map?k=hits").status == 404


def test_date_of_a_counter_is_that_of_its_latest_addition(api: Api) -> None:
    api.post("/map?k=hits&add=1")
    date = date_of(api, "hits")
    api.wall.now += 2 * MICROS
    api.post("/map?k=hits&add=1")
    assert api.put("/map/hits", b"0", If_Unmodified_Since=date).status == 412
    assert api.put("/map/hits", b"0", If_Unmodified_Since=date_of(api, "hits")).status == 204


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"If_None_Match": ETAG}, 304),
        ({"If_None_Match": f"W/{ETAG}"}, 304),
        ({"If_None_Match": f"{OTHER_ETAG}, {ETAG}"}, 304),
        ({"If_None_Match": "*"}, 304),
        ({"If_None_Match": OTHER_ETAG}, 200),
        ({"If_Modified_Since": WRITTEN}, 304),
        ({"If_Modified_Since": "Wed, 15 Nov 2023 00:00:00 GMT"}, 304),
        ({"If_Modified_Since": BEFORE}, 200),
        ({"If_Modified_Since": "today"}, 200),
        ({"If_Modified_Since": WRITTEN, "If_None_Match": OTHER_ETAG}, 200),
        ({"If_Modified_Since": BEFORE, "If_None_Match": ETAG}, 304),
        ({"If_Match": ETAG}, 200),
        ({"If_Match": OTHER_ETAG}, 412),
        ({"If_Unmodified_Since": WRITTEN}, 200),
        ({"If_Unmodified_Since": BEFORE}, 412),
    ],
)
@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_value_is_sent_if_the_condition_holds(api: Api, method: str, headers: dict[str, str], status: int) -> None:
    response = api.request(method, "/map/a", **headers)
    assert response.status == status
    if status == 304:
        assert (response.body, response.headers[0]) == ((), ("ETag", ETAG))
    assert api.request(method, "/map/absent", **headers).status == 404


def test_value_that_can_change_without_another_date_is_always_sent(api: Api) -> None:
    """Last-Modified stays the same when a counter's shard expires, or when a new release has other seed values."""
    api.post("/map?k=hits&add=1")
    api.store.merge([(b"seed", Entry(1, 5, b"v"))])
    for key in ("hits", "seed"):
        assert api.get(f"/map/{key}", If_Modified_Since=date_of(api, key)).status == 200


@pytest.mark.parametrize(("method", "target"), [("GET", "/map?k=a"), ("POST", "/limit?k=a&max=1&per=60")])
def test_request_without_an_etag_refuses_to_match_one(api: Api, method: str, target: str) -> None:
    assert outcome(api.request(method, target, If_Match=ETAG)) == (
        412,
        Like("... no ETag ... use /map/<key>"),
    )
    assert api.request(method, target, If_None_Match=ETAG).status == 200
