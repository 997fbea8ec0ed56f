"""A command's reply, and what it leaves in the map, don't depend on the path that the command takes.

Each route and command runs on one node and on three, with each wait setting that changes its path; singly, behind a job
and in a transaction; on an empty and on a full map. The reference is a single command at a lone node.
"""

import http.client
import math
import re
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cache
from typing import NamedTuple

import pytest

from gossip.atomic.participant import entry_keys
from gossip.frontends.http.routes import CLIENT_ROUTES
from gossip.frontends.memcached.commands import COMMANDS as MEMCACHED_TABLE
from gossip.frontends.redis.command_table import COMMANDS as REDIS_TABLE
from gossip.frontends.redis.command_table import keys_of
from gossip.frontends.redis.commands.spec import InTransaction
from gossip.store.table import StoreLimits
from tests.support.resp import Client
from tests.support.scripts import needs_lupa
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.commands.dialogues import DIALOGUES
from tests.unit.frontends.redis.serving import Redis
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.samples import HTTP_REPORTS, HTTP_REQUESTS, MEMCACHED_COMMANDS, HttpRequest

STORE_BYTES = 20_000
TTL_BYTES = 60
"""A full map still admits the attributes of new TTLs, here for up to two keys."""
BALLAST, JOB_KEY = b"db15:ballast", b"job"
NUMBERS = {b"a": b"1", b"b": b"2", b"n": b"1"}
ORIGIN = "https://app.example"

empty_and_full = pytest.mark.parametrize("is_full", [False, True], ids=["empty", "full"])
in_each_cluster = pytest.mark.parametrize(("nodes", "wait"), [(1, "0"), (3, "all"), (1, "all"), (3, "0")])


class Path(NamedTuple):
    """The way that a command takes. The default is the reference."""

    nodes: int = 1
    wait: str = "0"
    form: str = "singly"


def new_cluster(path: Path) -> Cluster:
    return Cluster(path.nodes, StoreLimits(store_bytes=STORE_BYTES), CLIENT_ORIGINS=ORIGIN)


def keys_at(node: Api) -> list[bytes]:
    return [*node.keyspace.sorted_keys(b"", b"", 100)]


def delete(cluster: Cluster, keys: list[bytes]) -> None:
    cluster.first.store.delete(keys)
    share(cluster, keys)


def share(cluster: Cluster, keys: list[bytes]) -> None:
    """Gives the peers the first node's entries of these keys."""
    store = cluster.first.store
    store.counters.flush()
    for node in cluster.nodes[1:]:
        node.store.merge(store.get_all_stored(entry_keys(store, keys)))


def start_over(cluster: Cluster) -> None:
    """Deletes all values at all nodes."""
    delete(cluster, keys_at(cluster.first))


@contextmanager
def filled(cluster: Cluster, is_full: bool) -> Iterator[None]:
    """With `is_full`, takes each free byte of the map during the `with` block, and asserts that none is added."""
    if is_full:
        used_bytes, _ = cluster.first.store.capacity.live_usage()
        cluster.write(BALLAST, bytes(max(0, STORE_BYTES - used_bytes - len(BALLAST))))
    yield
    if is_full:
        assert cluster.first.store.capacity.live_usage()[0] <= STORE_BYTES + TTL_BYTES
        delete(cluster, [BALLAST])


def contents(cluster: Cluster, path: Path) -> dict[bytes, tuple]:
    """Returns the first node's values with their attributes. Asserts that the peers have them, if writes wait.

    Renewals don't wait, so the peers first get those that the node has queued.
    """
    for batch in cluster.first.sync.replicator.renewals.take(until=math.inf):
        share(cluster, [*batch.keys])
    maps = [
        {
            key: (entry.value, entry.expires_at, entry.content_type, entry.client_flags, entry.is_evictable)
            for key in keys_at(node)
            if key != JOB_KEY and (entry := node.keyspace.peek(key))
        }
        for node in cluster.nodes
    ]
    assert path.wait == "0" or maps == maps[:1] * path.nodes
    return maps[0]


def add_numbers(cluster: Cluster) -> None:
    """Makes the map that the samples of HTTP and memcached expect: `NUMBERS`, of which `n` is a counter."""
    start_over(cluster)
    for key, value in (b"a", b"1"), (b"b", b"2"), (JOB_KEY, b"0"):
        cluster.write(key, value)
    cluster.first.store.counters.add(b"n", 1)
    share(cluster, [b"n"])


def assert_parity(run: Callable[..., dict], paths: Iterable[Path], *args: object) -> dict:
    """Asserts that `run` has the same results on each path as on the reference, and returns these."""
    reference = run(Path(), *args)
    differences = [
        f"{name}\n  {path}: {got}\n  reference: {reference[name]}"
        for path in paths
        for name, got in run(path, *args).items()
        if got != reference[name]
    ]
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)
    return reference


# Redis

MORE_DIALOGUES = [
    ["MSET a 1 b 2", "MULTI", "SET a 3", "SET b 4", "EXEC"],
    ["INCR n", "MULTI", "INCR n", "GET a", "EXEC"],
    ["SET a 1", "MULTI", "SET a 2", "SET b 2", "DEL a", "EXEC"],
    ["SET a 1", "MULTI", "SET a 2", "FLUSHDB", "SET b 2", "EXEC"],
    ["SET a 1", "SET a 2 IFEQ 0", "SET a 2 IFEQ 1", "DELEX a IFNE 2", "DELEX a IFEQ 2", "SET a 3 IFNE 2", "DELEX a"],
    ["TIME", "COMMAND COUNT"],
]


def ask_redis(client: Client, args: list[str], form: str) -> object:
    """Returns the reply to a command. Uses no transaction if the command can't be in one."""
    spec = REDIS_TABLE[args[0].upper().encode()]
    keys = keys_of(spec, [arg.encode() for arg in args[1:]])  # a plain command follows only on the job's keys
    before = [("WATCH", JOB_KEY)] if "watched" in form else []
    before += [("EVAL", "return", len(keys), *keys)] if "job" in form else []
    if "transaction" not in form or spec.in_transaction is not InTransaction.QUEUED:
        return client.pipeline([*before[-1:], args])[-1]
    reply = client.pipeline([*before, ("MULTI",), args, ("EXEC",)])[-1]
    return reply[0] if isinstance(reply, list) else reply


@cache
def run_dialogues(path: Path, is_full: bool) -> dict:
    """Returns the reply and the resulting map for each line. A line that finds no room is repeated with room."""
    cluster, results = new_cluster(path), {}
    with Redis(api=cluster.first, wait=path.wait) as port:
        for dialogue in [*DIALOGUES, *MORE_DIALOGUES]:
            start_over(cluster)
            has_own_form = any(re.match("MULTI|WATCH|P?SUBSCRIBE", line) for line in dialogue)
            with port.client() as client:
                for number, line in enumerate(dialogue):
                    if line.startswith("WAIT") and path.nodes > 1:
                        continue  # its reply is the number of acks
                    with filled(cluster, is_full):
                        reply = ask_redis(client, line.split(), "singly" if has_own_form else path.form)
                    results["; ".join([*dialogue][: number + 1])] = reply, contents(cluster, path)
                    if str(reply).startswith("-OOM") and line != "EXEC":
                        client.ask(*line.split())
    return results


def test_each_redis_command_has_a_sample() -> None:
    names = {line.split()[0].upper().encode() for dialogue in DIALOGUES + MORE_DIALOGUES for line in dialogue}
    assert names == {*REDIS_TABLE}


@pytest.mark.parametrize(
    "dialogue",
    [pytest.param(each, marks=needs_lupa if "EVAL" in " ".join(each) else ()) for each in DIALOGUES],
    ids=lambda dialogue: "; ".join(dialogue)[:60],
)
def test_reference_has_the_replies_of_redis(dialogue: dict[str, object]) -> None:
    reference, lines = run_dialogues(Path(), False), [*dialogue]
    assert {line: reference["; ".join(lines[:count])][0] for count, line in enumerate(lines, 1)} == dialogue


@pytest.mark.ordinary_cases("3-all-full", "3-all-empty", "3-0-empty", "1-all-empty")
@pytest.mark.slow
@empty_and_full
@in_each_cluster
def test_redis_commands(nodes: int, wait: str, is_full: bool) -> None:
    forms = ("singly", "behind a job", "in a transaction", "in a watched transaction behind a job")
    reference = assert_parity(run_dialogues, [Path(nodes, wait, form) for form in forms], is_full)
    assert reference["MSET a 1 b 2; MULTI; SET a 3; SET b 4; EXEC"][0] == ["+OK", "+OK"]
    reply, values = reference["MSET a 1 b 2"]
    assert (reply.split()[0], len(values)) == (("-OOM", 0) if is_full else ("+OK", 2))


# memcached


@cache
def run_memcached_commands(path: Path, is_full: bool) -> dict:
    cluster, results = new_cluster(path), {}
    job, job_reply = (b"cas job 0 0 1 7\r\n1\r\n", b"EXISTS\r\n") if path.form == "behind a job" else (b"", b"")
    with Memcached(api=cluster.first, wait=path.wait) as port:
        for command in MEMCACHED_COMMANDS:
            add_numbers(cluster)
            with filled(cluster, is_full):
                reply = port.talk(job + command.replace("|", "\r\n").encode() + b"\r\n")
            assert reply.startswith(job_reply)
            without_cas_ids = re.sub(rb"\d{16,}| fetch=\w+", b"", reply.removeprefix(job_reply))
            waits = path if MEMCACHED_COMMANDS[command] else path._replace(wait="0")
            results[command] = without_cas_ids.decode(), contents(cluster, waits)
    return results


def test_each_memcached_command_has_a_sample() -> None:
    assert {command.split()[0].encode() for command in MEMCACHED_COMMANDS} == {*MEMCACHED_TABLE}


@pytest.mark.slow
@empty_and_full
@in_each_cluster
def test_memcached_commands(nodes: int, wait: str, is_full: bool) -> None:
    reference = assert_parity(run_memcached_commands, [Path(nodes, wait), Path(nodes, wait, "behind a job")], is_full)
    first_words = {command: "".join(reply.split()[:1]) for command, (reply, _) in reference.items()}
    if is_full:
        assert (first_words["set new 0 0 1|3"], first_words["incr n 2"]) == ("SERVER_ERROR", "3")
    else:
        assert first_words == MEMCACHED_COMMANDS


# HTTP

_CLIENT = (("Host", "localhost"), ("User-Agent", "test"))


def encode_request(request: HttpRequest, wait: str, headers: Sequence[tuple[str, str]]) -> bytes:
    route = next(
        route
        for route in CLIENT_ROUTES[::-1]
        if route.method == request.method and request.target.startswith(route.path)
    )
    waits = wait != "0" and any(parameter.name == "wait" for parameter in route.parameters)
    target = request.target + (f"{'&' if '?' in request.target else '?'}wait={wait}" if waits else "")
    length = [] if request.body is None else [("Content-Length", len(request.body))]
    fields = [f"{name}: {value}" for name, value in (*_CLIENT, *request.headers, *headers, *length)]
    return "\r\n".join((f"{request.method} {target} HTTP/1.1", *fields, "", "")).encode() + (request.body or b"")


def read_response(stream, has_comparable_body: bool = True) -> tuple[int, dict[str, str], bytes]:
    """Returns the status, headers and body of the next response, without its time, version and number of acks."""
    status, headers = int(stream.readline().split()[1]), dict(http.client.parse_headers(stream))
    body = stream.read(int(headers.get("Content-Length", 0))) if has_comparable_body else b""
    exposed = headers.pop("Access-Control-Expose-Headers", "")
    assert "Gossip-Confirmed" not in headers or "Vary" not in headers or "Gossip-Confirmed" in exposed
    for name in ("Date", "ETag", "Last-Modified", "Gossip-Origin", "Gossip-Confirmed", "Content-Length"):
        headers.pop(name, None)
    return status, headers, body


@cache
def run_requests(path: Path, is_full: bool, headers: Sequence[tuple[str, str]]) -> dict:
    cluster, results = new_cluster(path), {}
    job = HttpRequest(412, "DELETE", "/map/job", None, (("If-None-Match", "*"),))
    with cluster.first.serving("clients") as (server,):
        for request in HTTP_REQUESTS + HTTP_REPORTS:
            add_numbers(cluster)
            client = socket.create_connection(("127.0.0.1", server.port), 30)
            with closing(client), client.makefile("rb") as stream, filled(cluster, is_full):
                first = encode_request(job, "all", ()) if path.form == "behind a job" else b""
                client.sendall(first + encode_request(request, path.wait, headers))
                assert not first or read_response(stream)[0] == job.status
                response = read_response(stream, has_comparable_body=request in HTTP_REQUESTS)
            results[request] = response, contents(cluster, path)
    return results


def test_each_http_route_has_a_sample() -> None:
    def route_of(request: HttpRequest) -> tuple[str, str]:
        return request.method, re.sub(r"(?<=/)(a|n|new)$", "", request.target.partition("?")[0])

    assert {*map(route_of, HTTP_REQUESTS + HTTP_REPORTS)} == {(route.method, route.path) for route in CLIENT_ROUTES}


@pytest.mark.slow
@empty_and_full
@pytest.mark.parametrize("headers", [(), (("Origin", ORIGIN), ("Accept", "application/json"))], ids=["plain", "page"])
@in_each_cluster
def test_http_requests(nodes: int, wait: str, is_full: bool, headers) -> None:
    reference = assert_parity(run_requests, [Path(nodes, wait), Path(nodes, wait, "behind a job")], is_full, headers)
    for request, ((status, fields, body), values) in reference.items():
        assert status == request.status or (is_full and status == 507), request
        assert status < 400 or {key: value for key, (value, *_) in values.items()} == NUMBERS, request
        assert fields.get("Access-Control-Allow-Origin") == (ORIGIN if headers else None)
        assert body.startswith(b"{") or not (headers and status >= 400), request
