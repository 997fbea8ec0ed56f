"""A parameter or field counts in its other spellings, or else the response, the log and `/stats` name it."""

import random
import re
from urllib.parse import quote

import pytest

from gossip.config.settings import SettingError
from gossip.frontends.http.routes import CLIENT_ROUTES
from gossip.net.http.request_cache import RequestCache
from gossip.net.http.response import HttpError, StreamResponse
from gossip.observability.ignored_input import IgnoredInput
from tests.support.fakes import FakeMonotonicClock, request_of, request_with
from tests.support.messages import Like
from tests.unit.frontends.http.api import WIDE, Api, outcome, seeds_in

RECORD = b'{"key": "a", "value": "old"}'
IN_50_SECONDS = 1_700_000_050_000_000


@pytest.fixture
def api():
    api = Api()
    for key in ("a", "p/1", "p/2", "q/1"):
        api.put(f"/map?k={key}", b"new")
    return api


def send(api, line, body=None):
    try:
        return api.request(*line.split(), b"v" if body is None and line.startswith("PUT") else body)
    except StreamResponse as stream:
        return stream.response


def warnings(response):
    return [re.fullmatch(r'299 - "([ !#-[\]-~]+)"', text)[1] for name, text in response.headers if name == "Warning"]


@pytest.mark.parametrize(
    ("typed", "documented", "body"),
    [
        ("PUT /map?k=a&TTL=50", "PUT /map?k=a&ttl=50", None),
        ("PUT /map/a?Ttl=0.5&Wait=all&TimeOut=3", "PUT /map/a?ttl=0.5&wait=all&timeout=3", None),
        ("POST /add?k=c&N=-5", "POST /add?k=c&n=-5", None),
        ("POST /map?k=c&Add=5", "POST /map?k=c&add=5", None),
        ("POST /import?skip-existing=1", "POST /import?skip_existing=1", RECORD),
        ("POST /import?skipExisting=True", "POST /import?skip_existing=1", RECORD),
        ("POST /import?skip_existing", "POST /import?skip_existing=1", RECORD),
        ("POST /export?Prefix=q/", "POST /export?prefix=q/", b""),
        ("POST /limit?k=a&Max=5&PER=60", "POST /limit?k=a&max=5&per=60", None),
        ("DELETE /keys?prefix=p/&Limit=1", "DELETE /keys?prefix=p/&limit=1", None),
        ("GET /keys?PREFIX=%C3%A9+%26&Values", "GET /keys?prefix=%C3%A9+%26&values=1", None),
        ("GET /keys?values", "GET /keys?values=1", None),
        ("GET /map?k=a&format=JSON", "GET /map?k=a&format=json", None),
    ],
)
def test_other_spelling_has_the_result_of_the_documented_one(typed, documented, body, caplog):
    def result(line):
        api = Api()
        for key in ("a", "p/1", "p/2", "q/1", "%C3%A9+%26"):
            api.put(f"/map?k={key}", b"new")
        return send(api, line, body), [*api.store.items()], api.waits

    assert result(typed) == result(documented)
    assert caplog.messages == []
    assert result(typed) != result(documented.partition("?")[0] + "?k=a" * ("?k=" in typed))


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        *((f"PUT /map?k=a&{name}=50", f"... '{name}' is ignored; did you mean ttl?") for name in ("tll", "amp;ttl")),
        *(
            (
                f"PUT /map?k=a&{name}=0",
                f"... '{name}' is ignored; ... takes k, ttl, wait, timeout, format",
            )
            for name in ("ex", "renew", "v", "nx")
        ),
        ("PUT /map?k=a&timeout=50", "the parameter 'timeout' is ignored without wait"),
        ("PUT /map?k=a&TTL=soon", "the parameter 'TTL' is ignored; write ttl=<a valid value>"),
        ("PUT /map?k=a&TTL=0", "the parameter 'TTL' is ignored; write ttl=<a valid value>"),
        ("PUT /map?k=a&K=b", "... 'K' is ignored; did you mean k?"),
        (
            "DELETE /keys?prefix=R&D/",
            "the parameter 'D/' is ignored; ... write & as %26; ... takes prefix, after, ...",
        ),
        ("GET /keys?prefx=p/", "... 'prefx' is ignored; did you mean prefix?"),
        ("GET /keys?prefix=p/&prefix=q/", "... 'prefix' is repeated; ..."),
        ("GET /map?k=a&format=xml", "the parameter 'format' is ignored; write format=json or format=text"),
    ],
)
def test_ignored_parameter_is_named_with_its_remedy_and_logged_once(api, line, warning, caplog):
    for _ in range(2):
        response = send(api, line)
        assert warnings(response) == [Like(warning)]
    assert response.status < 300
    assert api.store.get(b"a").expires_at == 0
    problem = Like(f"{line.partition('?')[0]}: {warning}".replace("the parameter 'D/'", "a parameter without ="))
    assert [(record.message, record.problem) for record in caplog.records] == [("input ignored", problem)]
    assert api.services.ignored_input.recent() == [problem]


def test_documented_spelling_wins(api):
    assert warnings(api.put("/map?k=a&TTL=9&ttl=50")) == [Like("... 'TTL' is ignored, ... also has ttl=<value>")]
    assert api.store.get(b"a").expires_at == IN_50_SECONDS
    response = api.post("/import?skip_existing=1&skip_existing", RECORD)
    assert len(warnings(response)) == 1
    assert outcome(api.get("/map/a")) == (200, "v")
    api.post("/import?skip_existing=", RECORD)
    assert outcome(api.get("/map/a")) == (200, "old"), "an empty value is a documented way to say no"


@pytest.mark.parametrize(
    "route", [route for route in CLIENT_ROUTES if route.parameters], ids=lambda r: r.method + r.path
)
def test_other_spelling_never_causes_an_error(route):
    """Another spelling is no error. So each value that a schema allows must be one that the handler accepts."""
    values = ["", "0", "-0", "1", "-1", "00005", "0.5", "1e3", "31", "301", "10001", "9" * 18, "9" * 19, "nan", "all"]
    values += ["ALL", "true", "x", "1%0A", "%FF", "%00"]
    known = {"k": "a", "max": "9" * 15, "per": "60", "ttl": "5", "prefix": "p", "channel": "c"}
    required = [
        f"{each.name}={known[each.name]}" for each in route.parameters if each.required or each.name == "channel"
    ]
    path = route.path + ("a" if route.path.endswith("/") else "")
    body = {"/map": b'{"a": {"value": "1"}}'}.get(path, b"") if route.body else None
    api = Api()
    for name in {parameter.name for parameter in route.parameters} - {"add", "renew"}:
        for value in values:
            query = "&".join([*required, f"{name.upper()}={value}"])
            assert send(api, f"{route.method} {path}?{query}", body).status != 422, query


@pytest.mark.parametrize(
    ("line", "body", "status"),
    [
        ("PUT /map/a?Wait=all&timeout=5000", None, 204),
        ("POST /map?Add=1", b'{"a": {"value": "1"}}', 200),
        ("POST /limit?k=u&max=5&per=10&Cost=9", None, 200),
    ],
)
def test_other_spelling_that_does_not_fit_the_rest_stays_ignored(api, line, body, status):
    response = send(api, line, body)
    warning = Like("parameters in other spellings are ignored, ...")
    assert (response.status, warnings(response)) == (status, [warning])


def test_error_is_about_the_value_that_is_wrong(api):
    assert outcome(api.post("/limit?k=u&Max=5&per=x"))[1].startswith("per must be a whole number")
    assert outcome(api.post("/add?k=c&_n=1699999")) == (200, "1")


def test_correct_request_gets_the_endpoint_without_any_wrapper(api):
    endpoints = {
        api.route(request_of(f"GET /map?{query} HTTP/1.1\r\nHost: x\r\n\r\n".encode()).head)
        for query in ("", "k=a", "k=a&k=b&", "k=a&format=json", "%6b=a")
    }
    assert len(endpoints) == 1


def test_requests_of_one_shape_keep_their_own_keys(api):
    cache = RequestCache(api.route, WIDE, object, api.route.shapes)
    for key in ("x", "y"):
        raw = f"PUT /map?TTL=50&k={key} HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n".encode()
        request = request_of(raw + b"1")
        request.head, endpoint, _ = cache.find(raw)
        request.limit = endpoint.limit
        endpoint.answer(request)
        assert api.store.get(key.encode()).expires_at == IN_50_SECONDS


@pytest.mark.parametrize("buster", ["_=1700000000", "t=1", "ts=1", "v=2", "cb=1", "nocache", "timestamp=1", "0.8317"])
def test_cache_buster_on_a_read_is_only_in_the_response(api, buster, caplog):
    for target in ("/map?k=a&", "/map/a?", "/keys?", "/stats?", "/watch?"):
        response = send(api, f"GET {target}{buster}")
        assert (response.status, len(warnings(response))) == (200, 1)
    assert (caplog.messages, api.services.ignored_input.recent()) == ([], [])


@pytest.mark.parametrize("target", ["/map?k=a&_=%d", "/map?t=%dx&k=a", "/map/a?0.%d", "/keys?prefix=p&no-cache=%d"])
def test_requests_that_differ_in_their_cache_buster_are_routed_once(api, target):
    routed = []
    cache = RequestCache(lambda head: routed.append(head) or api.route(head), WIDE, object, api.route.shapes)
    for number in range(3):
        cache.find(b"GET %b HTTP/1.1\r\nHost: x\r\n\r\n" % (target % number).encode())
    assert len(routed) == 1


def test_any_query_gets_the_same_response_with_the_request_cache(api):
    names = ["k", "K", "_", "t", "limit", "LIMIT", "li-mit_", "_limit", "%6cimit", "values", "format", "Format", "7"]
    pairs = [f"{name}{value}" for name in names for value in ("", "=", "=a", "=0", "=1", "=json")]
    rng, cache = random.Random(1), RequestCache(api.route, WIDE, object, api.route.shapes)
    for _ in range(300):
        target = f"{rng.choice(['/keys', '/map'])}?{'&'.join(rng.sample(pairs, 3))}"
        head, endpoint, _ = cache.find(b"GET %b HTTP/1.1\r\nHost: x\r\n\r\n" % target.encode())
        try:
            response = endpoint.answer(request_with(head))
        except HttpError as error:
            response = error.response
        assert response == api.get(target), target


@pytest.mark.parametrize("body", [None, b""], ids=["no length", "length 0"])
@pytest.mark.parametrize(("target", "name"), [("/map?k=a&renew=60", "renew"), ("/map/a?Add=5", "add")])
def test_put_that_was_meant_as_a_post_keeps_the_value(api, target, name, body):
    message = Like(f"PUT would replace ... POST /map?k=<key>&{name}=<number>")
    assert outcome(api.request("PUT", target, body)) == (422, message)
    assert outcome(api.get("/map/a")) == (200, "new")


def test_pattern_or_list_of_keys_that_finds_nothing_gets_a_hint(api):
    for line in ("GET /keys?prefix=p*", "DELETE /keys?prefix=p*", "POST /export?prefix=p*"):
        assert warnings(send(api, line, b"")) == [Like("a prefix is no pattern; ...")]
    assert warnings(api.get("/map?k=a,p/1")) == [Like("a comma ... k=<key>&k=<key>")]
    response = api.delete("/map?k=p/*&wait=all")
    warning = Like("a * ... /keys?prefix=<text>")
    assert (response.status, warnings(response)) == (404, [warning])
    api.put("/map?k=p*,q")
    assert warnings(api.get("/keys?prefix=p*")) == warnings(api.get("/map?k=p*,q")) == []


def test_ttl_in_a_header_is_named_although_the_request_cache_drops_other_x_headers(api):
    cache = RequestCache(api.route, WIDE, object, api.route.shapes)
    named = []
    for header in (b"X-Trace", b"X-TTL"):
        head, endpoint, _ = cache.find(
            b"PUT /map/a HTTP/1.1\r\nHost: x\r\n%b: 60\r\nContent-Length: 1\r\n\r\n" % header
        )
        named.append(warnings(endpoint.answer(request_with(head, b"1"))))
    assert named == [[], ["the header 'x-ttl' is ignored; write ttl=<seconds>"]]


def test_ignored_field_is_named(api, tmp_path):
    response = api.post("/map?wait=all", {"a": {"value": "1", "tll": 5, "owner": "ann", "expires_in": 5}})
    assert warnings(response) == [
        Like("... 'expires_in' is ignored; did you mean expiry?"),
        Like("... 'owner' is ignored; ... base64, contentType, expiry, ttl, value"),
        Like("... 'tll' is ignored; did you mean ttl?"),
    ]
    seeds_in(tmp_path, b'{"a": {"value": "1", "content_type": "a/b"}}', api.services.ignored_input)
    assert api.services.ignored_input.recent()[2:] == [
        Like("POST /map: ... 'tll' is ignored; did you mean ttl?"),
        Like("SEED_FILE: ... 'content_type' is ignored; did you mean contentType?"),
    ]


def test_wrong_expiry_of_an_initial_value_gets_no_advice_to_use_a_ttl(tmp_path):
    with pytest.raises(SettingError, match=r"microseconds since 1970, or null$"):
        seeds_in(tmp_path, b'{"a": {"value": "1", "expiry": 60}}')


def test_any_names_stay_short_plain_text_without_their_values(api):
    rng = random.Random(1)
    for _ in range(10):
        names = ["".join(rng.choices('\r\n"\\<>\x1b\0é\U0001f697a%', k=rng.randint(1, 300))) for _ in range(30)]
        by_query = api.put("/map?k=a&" + "&".join(f"{quote(name)}=secret" for name in names))
        by_field = api.post("/map", {"a": {"value": "1", **dict.fromkeys(names, "secret")}})
        for texts in (warnings(by_query), warnings(by_field)):
            assert (len(texts), texts[-1]) == (11, "more input is ignored")
            assert len("".join(texts)) < 2000
            assert not re.search("secret|[<>]", "".join(texts))
    assert len(api.services.ignored_input.recent()) == 20


def test_problem_is_forgotten_after_an_hour_and_then_logged_again(caplog):
    clock = FakeMonotonicClock()
    ignored = IgnoredInput(clock)
    ignored.note("PUT /map", ["x"])
    clock.now += 3601
    assert ignored.recent() == []
    ignored.note("PUT /map", ["x"])
    assert (ignored.recent(), len(caplog.messages)) == (["PUT /map: x"], 2)


@pytest.mark.parametrize("header", ["'*'", '"*"'])
def test_star_in_quotes_keeps_an_existing_value(api, header):
    assert api.put("/map/a", If_None_Match=header).status == 412


def test_etag_matches_without_its_quotes(api):
    etag = dict(api.get("/map/a").headers)["ETag"].strip('"')
    assert [api.put("/map/a", If_Match=etag).status for _ in range(2)] == [204, 412]


def test_bulk_write_warns_before_it_has_too_many_keys(api):
    api.post("/map", {f"k{number}": {"value": ""} for number in range(990)})
    assert "\nnearLimits=command_size:0.99\n" in outcome(api.get("/stats"))[1]


@pytest.mark.parametrize(("keys", "status", "near"), [(1000, 200, ""), (1001, 413, "command_size:1.001")])
def test_full_batch_is_not_near_its_limit(api, keys, status, near):
    assert api.post("/map", {f"k{number}": {"value": ""} for number in range(keys)}).status == status
    assert f"\nnearLimits={near}\n" in outcome(api.get("/stats"))[1]


def test_peer_that_calls_the_client_port_is_told_of_the_peer_port(api):
    message = Like("... port for peers: ... PEER_PORT in PEERS, 46747 ...")
    assert outcome(api.post("/exchange", b"")) == (404, message)
