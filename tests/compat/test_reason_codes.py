"""Peers, clients and commands decide by reason codes, never by the wording. The real code makes each answer."""

import re
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from gossip.cli.doctor.reports import check_readiness
from gossip.cli.export_file import HEADER, end_line
from gossip.client import Client, connections
from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.reports.status import stats as report_stats
from gossip.net.http.response import encode_head
from gossip.net.http.server import _REJECTION
from gossip.net.limits import Limits
from gossip.store.merge import MergeResult
from gossip.sync.bootstrap.renames import RenameGuard
from gossip.sync.peers.readiness import ForeignMap, Readiness, ask_foreign_map, ask_readiness
from gossip.sync.wire import codec
from gossip.sync.wire.faults import answer_fault
from gossip.sync.wire.http_heads import parse_head
from gossip.sync.wire.messages import (
    NotAdmitted,
    OtherCluster,
    PeerDead,
    PeerNoResponse,
    PeerTimedOut,
    SignatureRejected,
    SyncResult,
)
from tests.support.cluster import peers_flag
from tests.support.commands import run_command
from tests.support.fakes import make_bootstrap, make_protocol, make_store, request_of, text_of
from tests.support.nodes import RunningNode, wait_until
from tests.support.outside import settings_with
from tests.support.releases import PREVIOUS_RELEASE, check_out, import_client
from tests.support.scripted_node import response, scripted_node
from tests.unit.frontends.http.api import Api
from tests.unit.sync.new_node import IN_SYNC, OWN, A, B, Case


def node_after(*events, listed=(OWN, A), **options):
    """Returns a strict node whose bootstrap has had these events. Each is a function of the `Case`."""
    case, api = Case(**options), Api(is_peer_port=True)
    case.dns_lists(*listed)
    for event in events:
        event(case)
        case.bootstrap.advance()
    case.bootstrap.advance()
    api.sync.bootstrap = case.bootstrap
    return api


def fails(fault, says=Readiness.UNKNOWN, at=A):
    return lambda case: case.fail(at, fault, says)


def syncs(result=IN_SYNC, **peer):
    return lambda case: case.bootstrap.on_sync(A, replace(result, peer=result.peer._replace(**peer)))


def meets_other_cluster(case, found=None):
    settings = settings_with(BOOTSTRAP_POLICY="strict", PEER_SECRET_FILE="secret", my_pod_name="shop-1")
    guard = RenameGuard(settings, case.peers, (), None, lambda _: found, case.clock)
    case.bootstrap = make_bootstrap(case.peers, now=case.clock, strict=True, renames=guard)
    case.fail(A, OtherCluster)
    guard.check()


def stopping_node():
    api = Api(is_peer_port=True)
    api.store.start_draining()
    return api


WITHOUT_MAP = {
    "alone": lambda: node_after(listed=[OWN], has_ready_list=True),
    "no answer yet": node_after,
    "asking": lambda: node_after(syncs(starting=True), listed=[OWN, A, B]),
    "silent peer": lambda: node_after(syncs(starting=True), fails(PeerNoResponse, at=B), listed=[OWN, A, B]),
    "dead peer": lambda: node_after(fails(PeerDead)),
    "copying": lambda: node_after(lambda case: case.bootstrap.on_entries(A, IN_SYNC.peer, 1)),
    "joining new peers": lambda: node_after(syncs(starting=True)),
    "another cluster": lambda: node_after(meets_other_cluster),
}
HELD_BY_POLICY = {
    "no addresses": lambda: node_after(listed=[]),
    "no DNS": lambda: node_after(lambda case: setattr(case.dns, "failure", "timeout"), listed=[]),
    "refused": lambda: node_after(fails(SignatureRejected)),
    "failing copy": lambda: node_after(fails(PeerTimedOut, Readiness.HAS_MAP)),
    "stuck": lambda: node_after(syncs(SyncResult(IN_SYNC.peer))),
    "full": lambda: node_after(syncs(SyncResult(IN_SYNC.peer, merged=MergeResult(refused={"full": 1})))),
    "too small": lambda: node_after(
        lambda case: setattr(case.bootstrap, "_restraint", SimpleNamespace(is_too_small=True)), syncs()
    ),
    "called": lambda: node_after(lambda case: case.bootstrap.on_message(IN_SYNC.peer, in_sync=False)),
    "silent ready pod": lambda: node_after(lambda case: case.ready_pods_are(A), has_ready_list=True),
    "join refused": lambda: node_after(syncs(starting=True), fails(NotAdmitted)),
    "renamed": lambda: node_after(partial(meets_other_cluster, found=ForeignMap(exists=True, pod="shop-0"))),
}
WITH_MAP = {
    "joining": lambda: node_after(syncs()),
    "copied, but refused": lambda: node_after(syncs(), fails(NotAdmitted)),
    "successor": lambda: node_after(syncs(leaving=True), listed=[A]),
}
NODES = WITHOUT_MAP | HELD_BY_POLICY | WITH_MAP | {"stopping": stopping_node}


def exchange(cluster, **settings):
    message = codec.encode(make_protocol(make_store(2), cluster).opening_message())
    return Api(is_peer_port=True, **settings).request("POST", "/exchange", message)


def without_memory():
    head = b"POST /exchange HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n"
    request = request_of(head, Limits(request_seconds=0.001))
    request._reader.budget.acquire(2**40, seconds=0)
    return Api(is_peer_port=True).answer(request)


def without_token():
    api = Api()
    api.route = AccessControl(api.route, ["*"], tokens=lambda: (b"sesame",))
    return api.get("/stats")


ANSWERS = {
    **{name: lambda node=node: node().get("/readyz") for name, node in NODES.items()},
    "foreign check": lambda: Api(is_peer_port=True).get("/readyz", Gossip_Cluster="other"),
    "foreign message": lambda: exchange("other"),
    "stranger": lambda: exchange("test", PEER_ADMISSION="discovered", MY_POD_IP="10.0.0.1"),
    "no memory": without_memory,
    "no connection": lambda: _REJECTION,
    "absent": lambda: Api().get("/map/a"),
    "no token": without_token,
    "invalid line": lambda: Api().post("/import", b"{}"),
    "wrong port": lambda: Api(is_peer_port=True).post("/export", b""),
}

RELEASED_CODES = [
    *((name, 503, "starting") for name in WITHOUT_MAP | HELD_BY_POLICY),
    *((name, 503, "copied") for name in WITH_MAP),
    ("stopping", 503, "stopping"),
    ("foreign check", 403, "other-cluster"),
    ("foreign message", 403, "other-cluster"),
    ("stranger", 503, "not-admitted"),
    ("no memory", 503, "busy"),
    ("no connection", 503, "busy"),
    ("absent", 404, "absent"),
    ("no token", 401, "token-required"),
    ("invalid line", 422, "invalid-line"),
    ("wrong port", 404, "unknown-path"),
]


@pytest.mark.parametrize(("name", "status", "code"), RELEASED_CODES)
def test_answer_keeps_its_released_status_and_code(name, status, code):
    """With another code, a rollback can lose the map, or an application's `get` raises for each absent key."""
    answer = ANSWERS[name]()
    assert (answer.status, dict(answer.headers)["Gossip-Reason"]) == (status, code)


@pytest.mark.parametrize(
    ("answer", "pattern"),
    [
        (lambda: Api().post("/add?k=a&n=x"), "n must be .*for example n="),
        (lambda: Api().put("/map/a", If_Match='W/"1-1"'), "If-Match has an ETag "),
        (lambda: Api().put("/map/a?timeout=1"), "299 - \"the parameter 'timeout'"),
    ],
    ids=["invalid parameter", "changed ETag", "ignored parameter"],
)
def test_sentence_keeps_the_words_in_which_released_clients_find_an_argument_s_name(answer, pattern):
    answered = answer()
    assert re.match(pattern, text_of(answered) or dict(answered.headers)["Warning"])


def reworded(name, text=b"other words"):
    return encode_head(ANSWERS[name](), len(text)) + text


each_form = pytest.mark.parametrize(
    "form",
    [
        reworded,
        pytest.param(partial(reworded, text=b"this node is stopping; try again"), id="misleading"),
    ],
)


def parsed(raw):
    head = parse_head(raw)
    return head, raw[head.size :]


def readiness_of(raw):
    return ask_readiness(settings_with(), lambda *_: parsed(raw), A).name


@each_form
def test_wording_does_not_decide_whether_a_peer_has_the_map(form):
    expected = {
        **dict.fromkeys(WITHOUT_MAP | HELD_BY_POLICY, "STARTING"),
        **dict.fromkeys([*WITH_MAP, "stopping"], "HAS_MAP"),
        "foreign check": "OTHER_CLUSTER",
        **dict.fromkeys(["no memory", "no token", "wrong port"], "UNKNOWN"),
    }
    assert {name: readiness_of(form(name)) for name in expected} == expected


@each_form
def test_wording_does_not_decide_the_kind_of_a_refusal(form):
    expected = {
        "foreign message": "OtherCluster",
        "stranger": "NotAdmitted",
        "no memory": "PeerBusy",
        "no connection": "PeerBusy",
    }
    assert {name: type(answer_fault(A, *parsed(form(name)))).__name__ for name in expected} == expected


@pytest.mark.parametrize(("status", "code"), [(503, "new"), (403, "new"), (502, "starting"), (503, "other-cluster")])
def test_unforeseen_code_is_no_reason_to_start_without_the_map(status, code):
    headers = "Content-Type: text/plain; charset=UTF-8", f"Gossip-Reason: {code}"
    raw = response(status, b"this node belongs to another cluster", *headers)
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, answer_fault(A, *parsed(raw)))
    assert case.reason_after(1000).startswith("the peer at 10.0.0.2:46747 refuses this node")
    assert readiness_of(raw) == "HAS_MAP"
    assert ask_foreign_map(settings_with(), lambda *_: parsed(raw), None, A) is None


@pytest.mark.parametrize("status", [200, 403, 503])
def test_proxy_says_nothing_about_the_map(status):
    raw = response(status, b"this node belongs to another cluster", "Content-Type: text/plain")
    assert readiness_of(raw) == "UNKNOWN"


@each_form
def test_client_finds_its_node_and_an_absent_key_whatever_the_wording(form, monkeypatch):
    with scripted_node([form("no token")], [form("absent")]) as node:
        monkeypatch.setattr(connections, "DEFAULT_URLS", (node.url,))
        with Client(timeout=30, token="sesame") as client:
            assert client.get("a") is None


def test_unknown_code_is_no_absent_key():
    with scripted_node([response(404, b"none of the keys asked for is in the map", "Gossip-Reason: new")]) as node:
        assert run_command(node.url, "get", "a")[0] == 4


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (lambda: reworded("invalid line", b"no key in line 2"), "no key in line 2"),
        (lambda: reworded("no memory", b"line up"), "line 2: line up"),
        (lambda: reworded("wrong port", b"/map is elsewhere"), "/map is elsewhere"),
    ],
)
def test_wording_does_not_decide_what_import_adds_to_an_error(answer, error, tmp_path):
    (file := tmp_path / "export").write_bytes(HEADER + b'{"key": "a"}\n' + end_line(1))
    with scripted_node([response(200, b"upTimeSecs=1\n", "Connection: close")], [answer()]) as node:
        assert run_command(node.url, "import", str(file))[2].startswith(f"gossipcar: {file}: {error}")


@pytest.mark.parametrize("name", WITHOUT_MAP | HELD_BY_POLICY | WITH_MAP)
def test_wording_does_not_decide_whether_a_stall_is_an_error_for_the_doctor(name):
    stats = dict(line.split("=", 1) for line in text_of(report_stats(NODES[name]().status, None)).splitlines())
    reports = [
        stats | {"stalled": "yes", "notReadyBecause": "other words"},
        stats | {"stalled": "yes", "notReadyBecause": "see BOOTSTRAP_POLICY"},
    ]
    level = "wrong" if name in [*HELD_BY_POLICY, "copied, but refused"] else "warning"
    assert [finding.level for report in reports for finding in check_readiness(report)] == [level] * 2


def test_previous_release_and_this_one_read_each_other_s_codes(tmp_path, tmp_path_factory):
    root = check_out(PREVIOUS_RELEASE, tmp_path_factory)
    (tmp_path / "secret").write_text("a secret that all applications share")
    secret = f"--peer-secret-file={tmp_path}/secret"
    with (
        RunningNode(secret, "--cluster-name=shop") as new,
        RunningNode(secret, "--cluster-name=blog", peers_flag([new.peer_port]), root=root) as old,
        import_client(root).Client(new.url, timeout=30) as old_client,
        Client(old.url, timeout=30) as new_client,
    ):
        wait_until(lambda: f"127.0.0.1:{new.peer_port} answered 403: this node belongs to another cluster" in old.log)
        assert "a proxy" not in old.log
        wait_until(old.is_ready)
        assert (old_client.get("a"), new_client.get("a")) == (None, None)
