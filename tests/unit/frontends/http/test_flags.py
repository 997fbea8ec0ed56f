"""The OFREP endpoints for feature flags. `tests/compat/openapi` tests them with real OpenFeature providers."""

import json
import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from gossip.frontends.http import flags
from gossip.frontends.http.watch import Watcher
from gossip.net.http.response import Response
from tests.support.fakes import FakeMonotonicClock, discard, make_store, text_of
from tests.support.messages import Like
from tests.support.nodes import wait_until
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.frontends.http.watching import WatchApi

PATH = "/ofrep/v1/evaluate/flags"


@pytest.fixture
def api() -> Api:
    return Api()


def parsed(response: Response) -> tuple[int, Any]:
    assert response.content_type == "application/json"
    return response.status, json.loads(text_of(response))


@pytest.mark.parametrize(
    ("stored", "value"),
    [
        (b"on", True), (b"off\n", False), (b"true", True), (b"false", False), (b'"on"', "on"), (b"On", True),
        (b"5", 5), (b"-2.5e3", -2500.0), (b'"5"', "5"), (b"blue", "blue"), (b'"blue"', "blue"), (b" a b ", " a b "),
        (b'{"a": 1}', {"a": 1}), (b"[1, 2]", [1, 2]), (b"", ""), (b"{a: 1}", "{a: 1}"), ("é".encode(), "é"),
        (b"NaN", "NaN"), (b"1e999", "1e999"), (b"[" * 21 + b"]" * 21, "[" * 21 + "]" * 21),
    ],
)  # fmt: skip
def test_value_has_the_type_that_it_looks_like(api: Api, stored: bytes, value: object) -> None:
    api.put("/map?k=flags/a", stored)
    expected = {"key": "a", "value": value, "reason": "STATIC", "variant": "default"}
    assert parsed(api.post(f"{PATH}/a", {"context": {"targetingKey": "ann"}})) == (200, expected)
    assert parsed(api.post(PATH))[1]["flags"] == [expected]


@pytest.mark.parametrize(
    ("stored", "value"),
    [
        (b"\xef\xbb\xbfoff", False), (b"\xef\xbb\xbfblue\r\n", "blue"), (b"blue\n", "blue"),
        (b"\xff\xfeo\0f\0f\0\r\0\n\0", False), (b"\xfe\xff\x005", 5),
        (b"two\nlines\n", "two\nlines\n"), (b'"blue\\n"\n', "blue\n"),
    ],
)  # fmt: skip
def test_value_from_a_saved_file_loses_what_the_editor_added(api: Api, stored: bytes, value: object) -> None:
    api.put("/map?k=flags/a", stored)
    assert parsed(api.post(f"{PATH}/a")) == (
        200,
        {"key": "a", "value": value, "reason": "STATIC", "variant": "default"},
    )
    assert api.values() == {b"flags/a": stored}


def test_null_leaves_the_value_to_the_application(api: Api) -> None:
    api.put("/map?k=flags/a", b"null")
    assert parsed(api.post(f"{PATH}/a")) == (200, {"key": "a", "reason": "DEFAULT", "variant": "default"})


def test_unknown_flag(api: Api) -> None:
    api.put("/map?k=dark-mode", b"on")
    details = Like("... no such flag; ... 'flags/dark-mode'")
    expected = {"key": "dark-mode", "errorCode": "FLAG_NOT_FOUND", "errorDetails": details}
    assert parsed(api.post(f"{PATH}/dark-mode", {})) == (404, expected)
    assert parsed(api.post(PATH, {}))[1]["flags"] == []


def test_name_of_a_flag_can_have_any_characters(api: Api) -> None:
    api.put("/map?k=flags/shop/%C3%A9+1", b"on")
    for path in ("shop/%C3%A9%201", "shop%2F%C3%A9%201"):
        assert parsed(api.post(f"{PATH}/{path}"))[1]["key"] == "shop/é 1"


def test_value_that_is_not_text_is_an_error(api: Api) -> None:
    api.put("/map?k=flags/bad", b"\xff")
    api.put("/map?k=flags/good", b"on")
    details = Like("... not valid UTF-8 ...")
    failure = {"key": "bad", "errorCode": "PARSE_ERROR", "errorDetails": details}
    assert parsed(api.post(f"{PATH}/bad")) == (400, failure)
    status, content = parsed(api.post(PATH))
    assert (status, content["flags"][0], content["flags"][1]["value"]) == (200, failure, True)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"{", "PARSE_ERROR"), (b"\xff", "PARSE_ERROR"), (b"[" * 1000, "PARSE_ERROR"), (b"[]", "INVALID_CONTEXT"),
        (b'{"context": 5}', "INVALID_CONTEXT"), (b'{"context": null}', "INVALID_CONTEXT"),
    ],
)  # fmt: skip
def test_malformed_request_is_an_error(api: Api, body: bytes, code: str) -> None:
    api.put("/map?k=flags/a", b"on")
    status, content = parsed(api.post(f"{PATH}/a", body))
    assert (status, content["key"], content["errorCode"]) == (400, "a", code)
    status, content = parsed(api.post(PATH, body))
    assert (status, content["errorCode"], "key" in content) == (400, code, False)


def test_malformed_name_is_an_error(api: Api) -> None:
    status, content = parsed(api.post(f"{PATH}/%zz"))
    assert (status, content["key"], content["errorCode"]) == (400, "%zz", "GENERAL")


def test_etag_changes_with_the_flags(api: Api) -> None:
    def etag() -> str:
        return dict(api.post(PATH).headers)["ETag"]

    def status(none_match: str) -> int:
        return api.request("POST", PATH, b"{}", If_None_Match=none_match).status

    api.put("/map?k=flags/a", b"on")
    first = etag()
    assert api.request("POST", PATH, b"{}", If_None_Match=first) == Response(304, headers=(("ETag", first),))
    api.put("/map?k=flags/a", b"on")
    api.put("/map?k=other", b"on")
    assert (status(first), status(f'"x", W/{first}'), status('"x"')) == (304, 304, 200)
    api.put("/map?k=flags/a", b"off")
    assert (status(first), status(etag())) == (200, 304)


@pytest.mark.slow
def test_more_than_ten_thousand_flags_are_possible(api: Api) -> None:
    for number in range(10_001):
        api.store.put(b"flags/%05d" % number, b"on")
    status, content = parsed(api.post(PATH))
    assert (status, len(content["flags"]), content["flags"][-1]["key"]) == (200, 10_001, "10000")


@pytest.mark.slow
def test_too_large_flags_are_an_error(api: Api) -> None:
    for number in range(4):
        api.store.put(b"flags/%d" % number, b"\x01" * 2**20)
    message = Like("the flags are too large: ... 16777216 bytes; ...")
    assert parsed(api.post(PATH)) == (400, {"errorCode": "GENERAL", "errorDetails": message})
    assert outcome(api.post(f"{PATH}/1"))[0] == 200
    api.delete("/map?k=flags/1&k=flags/2")
    assert len(parsed(api.post(PATH))[1]["flags"]) == 2


def test_flags_are_evaluated_once_for_each_change(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A write to a key outside `flags/` does not cause the flags to be evaluated again."""
    parsed_texts: list[bytes] = []
    parse = flags.parse_json
    monkeypatch.setattr(flags, "parse_json", lambda text: parsed_texts.append(text) or parse(text))
    api.put("/map?k=flags/a", b"1")
    etag = dict(api.post(PATH).headers)["ETag"]
    parsed_texts.clear()
    for number in range(20):
        api.put(f"/map?k=other/{number}")
        assert api.post(PATH).status == 200
        assert api.request("POST", PATH, None, If_None_Match=etag).status == 304
    assert parsed_texts == []
    api.put("/map?k=flags/a", b"2")
    assert parsed(api.post(PATH))[1]["flags"][0]["value"] == 2


def test_clients_that_ask_at_the_same_time_share_one_answer(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    reads: list[bytes] = []
    read = flags.entries_with_prefix
    monkeypatch.setattr(flags, "entries_with_prefix", lambda store, prefix: reads.append(prefix) or read(store, prefix))
    arrivals: list[float] = []

    def note_arrival(clock: FakeMonotonicClock) -> float:
        now = clock.now  # read first, because the test moves the clock as soon as it sees the last arrival
        if clock is api.clock:
            arrivals.append(now)
        return now

    monkeypatch.setattr(FakeMonotonicClock, "__call__", note_arrival)
    api.put("/map?k=flags/a", b"1")
    with ThreadPoolExecutor(8) as clients:
        with flags._evaluation_lock:
            answers = [clients.submit(api.post, PATH) for _ in range(8)]
            wait_until(lambda: len(arrivals) == 8)
            api.clock.now += 1
        assert {text_of(answer.result()) for answer in answers} == {text_of(api.post(PATH))}
    assert len(reads) == 2


@pytest.mark.slow
def test_answer_with_all_flags_is_never_outdated(api: Api, is_full_run: bool) -> None:
    """Flags change by writes here and at a peer, by deletes, renewals and counters, and by expiry alone."""
    rng, peer = random.Random(7), make_store(2, wall=api.wall)

    def renew(key: str) -> None:
        api.post(f"/renew?k={key}&ttl={rng.choice(['0.4', '3', '50'])}")

    def change_at_peer(key: str) -> None:
        peer.merge(api.store.items())
        if rng.random() < 0.5:
            peer.put(key.encode(), b"%d" % rng.randrange(100))
        else:
            peer.delete([key.encode()])
        api.store.merge(peer.items())

    changes: list[Callable[[str], object]] = [
        lambda key: api.put(f"/map?k={key}", b"%d" % rng.randrange(100)),
        lambda key: api.put(f"/map?k={key}&ttl={rng.choice(['0.3', '2', '50'])}", b"%d" % rng.randrange(100)),
        lambda key: api.delete(f"/map?k={key}"),
        lambda key: api.post(f"/add?k={key}&ttl={rng.choice(['0.5', '4', '50'])}"),
        lambda key: api.post(f"/add?k={key}"),
        lambda key: discard(api.store, key.encode()) if rng.random() < 0.1 else None,
        lambda key: api.store.remove_expired(),
        renew,
        change_at_peer,
    ]
    for _ in range(1500 if is_full_run else 300):
        rng.choice(changes)(rng.choice(["flags/a", "flags/b", "flags/c", "other"]))
        api.wall.now += rng.choice([0, 1, 100_000, 1_000_000])
        each = [parsed(api.post(f"{PATH}/{name}")) for name in "abc"]
        assert parsed(api.post(PATH))[1]["flags"] == [content for status, content in each if status == 200]


@pytest.mark.slow
def test_random_values_and_requests_get_valid_json(api: Api) -> None:
    rng = random.Random(7)
    chunks = [
        b'"',
        b"{",
        b"}",
        b"[",
        b"]",
        b":",
        b",",
        b"1",
        b"e9",
        b"-",
        b"on",
        b"null",
        b"\\",
        b"\xff",
        b" ",
        b"context",
    ]
    for _ in range(500):
        value, body = (b"".join(rng.choices(chunks, k=rng.randrange(8))) for _ in range(2))
        api.put("/map?k=flags/a", value)
        assert parsed(api.post(f"{PATH}/a", body))[0] in (200, 400)


def test_provider_is_told_to_read_the_flags_again() -> None:
    api = WatchApi()
    api.put_all("flags/a")
    (stream,) = parsed(api.post(PATH))[1]["eventStreams"]
    assert stream == {"type": "sse", "endpoint": {"requestUri": "/ofrep/v1/events"}}

    def take(watcher: Watcher) -> str:
        api.services.events.start_turn()
        return watcher.next_chunk(api.clock()).decode()

    def event(number: int) -> str:
        return f'id: 0000000000000007-{number}\nevent: message\ndata: {{"type": "refetchEvaluation"}}\n\n'

    watcher = api.watch("/ofrep/v1/events")
    assert take(watcher) == event(0), "flags may have changed in the meantime"
    api.put_all("other")
    assert take(watcher) == ""
    api.put_all("flags/a", "flags/b")
    assert take(watcher) == event(3)
    api.put_all("flags/b")
    continued = api.watch("/ofrep/v1/events", Last_Event_ID="0000000000000007-4")
    assert take(continued).startswith(": connected")
