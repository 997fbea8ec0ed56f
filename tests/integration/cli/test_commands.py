"""Commands that ask a node: their output, errors and exit statuses."""

import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.commands import COMMAND, run_command, started_command
from tests.support.commands import run as run_in_process
from tests.support.messages import Like
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.scripted_node import response, scripted_node

ABSENT = (1, "", Like("gossipcar: none of the keys ..."))
SILENT = (0, "", "")

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--max-value-bytes=1000") as running:
        yield running


@pytest.fixture
def run(node: RunningNode) -> Run:
    """Runs a command against the node. Returns its exit status, output and errors."""

    def run(*arguments: str | bytes, stdin: bytes = b"") -> tuple[int, str, str]:
        status, output, errors = run_command(node.url, *arguments, stdin=stdin)
        return status, output.decode(), errors

    return run


def test_command_in_the_container_of_a_node_uses_its_port(node: RunningNode) -> None:
    assert run_in_process(["put", "here", "1"], {"CLIENT_PORT": str(node.client_port)}) == (0, b"", "")
    assert node.get("here") == b"here=1\n"


def test_put_get_and_delete(run: Run) -> None:
    assert run("get", "one") == ABSENT
    assert run("put", "one", "1") == SILENT
    assert run("get", "one") == (0, "1", "")
    assert run("put", "two", "2") == SILENT
    assert run("get", "two", "none", "one") == (0, "two=2\none=1\n", "")
    assert run("delete", "one", "none") == SILENT
    assert run("delete", "one", "none") == ABSENT
    assert run("get", "one", "none") == ABSENT


def test_keys_with_a_prefix_are_deleted(run: Run) -> None:
    for key in ("cart/1", "cart/2", "cards"):
        run("put", key, "1")
    assert run("delete", "--prefix", "cart/") == (0, "2\n", "")
    assert run("delete", "--prefix", "cart/") == (0, "0\n", "")
    assert run("get", "cards") == (0, "1", "")
    empty = Like("gossipcar: ... DELETE /keys?prefix=<text>")
    assert run("delete", "--prefix", "") == (4, "", empty)
    usage = Like("gossipcar: name the keys ... --prefix")
    for wrong in ([], ["a", "--prefix", "a"]):
        assert run("delete", *wrong) == (2, "", usage)


def test_delete_by_prefix_waits_and_goes_on_after_too_few_acks(run: Run, monkeypatch) -> None:
    monkeypatch.setattr("gossip.client.operations._DELETED_AT_ONCE", 1)
    too_few = Like("gossipcar: written, but ... 0 peers ...")
    for options, expected in [
        (["--wait=all"], (0, "2\n", "")),
        (["--timeout=60"], (0, "2\n", "")),
        (["--wait=1", "--timeout=0.05"], (1, "2\n", too_few)),
    ]:
        run("put", "paged/1", "")
        run("put", "paged/2", "")
        assert run("delete", "--prefix=paged/", *options) == expected
        assert run("keys", "--prefix=paged/") == SILENT


def test_take_prints_and_deletes_a_value(run: Run) -> None:
    run("put", "token", "ann")
    assert run("take", "token") == (0, "ann", "")
    assert run("take", "token") == ABSENT


def test_take_waits_for_peers_and_prints_the_value_even_with_too_few_acks(run: Run) -> None:
    run("put", "token", "ann")
    assert run("take", "token", "--wait", "all") == (0, "ann", "")
    run("put", "token", "bob")
    too_few = Like("gossipcar: written, but ... 0 peers ...")
    assert run("take", "token", "--wait", "1", "--timeout", "0.05") == (1, "bob", too_few)


@pytest.mark.parametrize(
    ("arguments", "stdin", "value"),
    [
        (["-"], bytes(range(256)), bytes(range(256))),
        ([b"\xff"], b"", b"\xff"),
        ([""], b"", b""),
        (["--", "-x"], b"", b"-x"),
    ],
)
def test_values_are_any_bytes(node: RunningNode, arguments: list[str | bytes], stdin: bytes, value: bytes) -> None:
    assert run_command(node.url, "put", "bytes", *arguments, stdin=stdin) == (0, b"", "")
    assert run_command(node.url, "get", "bytes") == (0, value, "")


def test_get_as_json_has_the_metadata(run: Run) -> None:
    run("put", "json", "é", "--ttl", "60")
    run("put", "json two", b"\xff")
    status, output, _ = run("get", "--json", "json", "none", "json two")
    one, two = map(json.loads, output.splitlines())
    assert (status, one["key"], one["value"]) == (0, "json", "é")
    assert one["stamp"] < one["expiry"] <= one["stamp"] + 61_000_000
    assert (two["key"], two["base64"], two["expiry"]) == ("json two", "/w==", None)
    assert two["etag"] == f'"{two["stamp"]}-{two["origin"]}"'
    assert run("get", "--json", "none") == ABSENT


WRITTEN_AT = "2026-12-31T07:12:01.089Z"
OWN_STATS = response(200, b"origin=a1\nname=shop-1\n")
FORBIDDEN = response(403, b"not for this token")
PEERS = response(200, b'{"peers": [{"origin": "b2", "name": "shop-2"}], "lastSeen": [{"origin": "c3", "name": "old"}]}')


@pytest.mark.parametrize(
    ("origin", "stamp", "reports", "expected"),
    [
        ("a1", 1798701121089050, [OWN_STATS, FORBIDDEN], ("shop-1", WRITTEN_AT)),
        ("b2", 1798701121089050, [FORBIDDEN, PEERS], ("shop-2", WRITTEN_AT)),
        ("c3", 1798701121089050, [OWN_STATS, PEERS], ("old", WRITTEN_AT)),
        ("d4", 1798701121089050, [OWN_STATS, PEERS], (None, WRITTEN_AT)),
        ("b2", 1798701121089050, [response(401), response(200, b"<html>")], (None, WRITTEN_AT)),
        ("b2", 1798701121089050, [OWN_STATS, response(200, b'{"peers": [{"origin": "b2"}]}')], (None, WRITTEN_AT)),
        ("e5", 1, [OWN_STATS, PEERS], ("SEED_FILE", None)),
        ("e5", 1600000000000000, [OWN_STATS, PEERS], ("SEED_FILE", None)),
    ],
    ids=["own", "peer", "failed peer", "gone", "no reports", "unnamed peer", "seed", "seed with an expiry"],
)
def test_json_names_the_writer_as_far_as_the_node_tells(origin, stamp, reports, expected) -> None:
    entry = {"value": "1", "stamp": stamp, "origin": origin, "expiry": None}
    with scripted_node([response(200, json.dumps({"a": entry}).encode()), *reports]) as node:
        status, output, errors = run_command(node.url, "get", "a", "--json")
    fields = json.loads(output)
    assert (status, errors, (fields["writtenBy"], fields["writtenAt"])) == (0, "", expected)


def test_json_can_be_an_entry_of_a_seed_file(run: Run) -> None:
    run("put", "original", "1")
    seeds = f'{{"copy": {run("get", "--json", "original")[1]}}}'
    assert run("import", stdin=seeds.encode()) == (0, "imported 1 key\n", "")


def test_put_checks_its_condition(run: Run) -> None:
    failed = (1, "", Like("gossipcar: ... doesn't match the condition ..."))
    assert run("put", "lock", "me", "--if-absent") == SILENT
    assert run("put", "lock", "you", "--if-absent") == failed
    etag = json.loads(run("get", "--json", "lock")[1])["etag"]
    assert run("put", "lock", "me again", "--if-match", etag) == SILENT
    assert run("put", "lock", "you", "--if-match", etag.strip('"')) == failed
    assert run("put", "lock", "anybody", "--if-match", "*") == SILENT
    assert run("get", "lock") == (0, "anybody", "")


def test_writes_wait_for_peers(run: Run) -> None:
    assert run("put", "awaited", "1", "--wait", "majority") == SILENT
    assert run("put", "awaited", "1", "--wait", "all", "--timeout", "3") == SILENT
    too_few = (1, "", Like("gossipcar: written, but ... 0 peers ..."))
    assert run("put", "awaited", "1", "--wait", "1", "--timeout", "0.05") == too_few
    assert run("renew", "awaited", "60", "--wait", "all") == SILENT
    assert run("renew", "none", "60", "--wait", "all") == ABSENT
    assert run("renew", "awaited", "60", "--wait", "1", "--timeout", "0.05") == too_few
    assert run("delete", "awaited", "--wait", "1", "--timeout", "0.05") == too_few


def test_keys_are_listed_in_order(run: Run) -> None:
    assert run("keys", "--prefix", "listed/") == SILENT
    for key, value in (("listed/b", "2"), ("listed/é", "3"), ("listed/a", "1")):
        run("put", key, value)
    assert run("keys", "--prefix", "listed/") == (0, "listed/a\nlisted/b\nlisted/é\n", "")
    assert run("keys", "--prefix", "listed/", "--values") == (0, "listed/a=1\nlisted/b=2\nlisted/é=3\n", "")
    assert run("keys")[1].splitlines().count("listed/a") == 1


def test_add_prints_the_total(run: Run) -> None:
    assert run("add", "count") == (0, "1\n", "")
    assert run("add", "count", "41", "--ttl", "60") == (0, "42\n", "")
    assert run("add", "count", "-2") == (0, "40\n", "")


@pytest.mark.parametrize("seconds", ["0.05", "5e-02", "50ms"])
def test_renew_gives_a_value_another_expiry(run: Run, seconds: str) -> None:
    run("put", "renewed", "1", "--ttl", "60")
    assert run("renew", "renewed", seconds) == SILENT
    wait_until(lambda: run("get", "renewed")[0] == 1)
    assert run("renew", "renewed", "60") == (1, "", Like("gossipcar: none of the keys ..."))


def test_limit_prints_how_many_more_requests_are_allowed(run: Run) -> None:
    assert run("limit", "login", "5", "3600", "--cost", "3") == (0, "2\n", "")
    status, output, errors = run("limit", "login", "5", "3600", "--cost", "3")
    assert (status, output) == (1, "")
    assert re.fullmatch(r"gossipcar: the limit is reached; .* \d+ s\n", errors)


def test_peers_and_stats_print_what_the_node_reports(run: Run, node: RunningNode) -> None:
    status, output, _ = run("peers")
    assert (status, json.loads(output)["agreeing"]) == (0, 0)
    status, output, _ = run("stats")
    assert status == 0
    assert dict(line.split("=", 1) for line in output.splitlines())["origin"] == node.stats()["origin"]


def test_watch_prints_events_until_ctrl_c(node: RunningNode) -> None:
    with started_command("watch", "door", "--prefix", "gate/", "--url", node.url) as watching:
        assert watching.stdout
        while not select.select([watching.stdout], [], [], 0.1)[0]:  # until the watch has started
            node.put("door", b"open")
        node.put("elsewhere", b"1")
        node.put("gate/1", b"\xff")
        events = [json.loads(watching.stdout.readline())]
        while events[-1]["key"] == "door":
            events.append(json.loads(watching.stdout.readline()))
        watching.send_signal(signal.SIGINT)
        _, errors = watching.communicate(timeout=5)
        assert (watching.returncode, errors) == (0, b"")
    first, last = events[0], events[-1]
    assert (first["event"], first["key"], first["value"]) == ("put", "door", "open")
    assert (last["event"], last["key"], last["base64"]) == ("put", "gate/1", "/w==")


def test_watch_with_values_prints_them_first(node: RunningNode) -> None:
    node.put("config/a", b"1")
    with started_command("watch", "--values", "--prefix", "config/", "--url", node.url) as watching:
        events = [json.loads(watching.stdout.readline()) for _ in range(3)]
        watching.send_signal(signal.SIGINT)
    assert [(event["event"], event.get("value")) for event in events] == [
        ("reset", None),
        ("put", "1"),
        ("synced", None),
    ]


def test_url_flag_overrides_the_environment(node: RunningNode) -> None:
    assert run_command("http://localhost:1", "keys", "--url", node.url)[0] == 0
    assert run_command(node.url, "keys", "--url", "http://localhost:1")[0] == 3


@pytest.mark.parametrize("content", ["\nsesame\nanother\n", "\ufeff# tokens of the shop\r\nsesame\r\n"])
def test_token_file_gives_the_token(content: str, tmp_path: Path) -> None:
    (tmp_path / "tokens").write_text(content)
    with scripted_node([response(200, b"1", "ETag: x")]) as node:
        assert run_command(node.url, "get", "a", "--token-file", str(tmp_path / "tokens")) == (0, b"1", "")
        assert node.headers[0]["authorization"] == "Bearer sesame"


@pytest.mark.parametrize(
    ("command", "excerpts"),
    [
        (["get"], ["usage: gossipcar.py get [-h] [--url URL] [--token-file FILE] [--json]", "0 done; 1 no key has"]),
        (["put"], ["--timeout SECONDS time limit for --wait, 0.75 by default"]),
        (["doctor"], ["Exit status: 0 nothing is wrong; 1 a check", "--client-port"]),
        (["demo"], ["Type help and Enter"]),
    ],
)  # fmt: skip
def test_help_describes_the_command(run: Run, command: list[str], excerpts: list[str]) -> None:
    status, output, errors = run(*command, "--help")
    assert (status, errors) == (0, "")
    assert [excerpt for excerpt in excerpts if excerpt not in " ".join(output.split())] == []


@pytest.mark.parametrize(
    ("words", "usage"), [([], "[SETTING ...]"), (["help"], "[SETTING ...]"), (["get"], "get [-h]")]
)
def test_help_is_also_a_command(words: list[str], usage: str) -> None:
    process = subprocess.run([*COMMAND, "help", *words], capture_output=True, text=True, check=False)
    assert (process.returncode, process.stderr) == (0, "")
    assert f"usage: gossipcar.py {usage}" in process.stdout[:300]


def test_commands_load_no_modules_of_the_node(node: RunningNode) -> None:
    program = (
        "import runpy, sys; sys.argv[1:] = ['get', 'none']\n"
        "try: runpy.run_path('gossipcar.py', run_name='__main__')\n"
        "except SystemExit: print(*sorted(m for m in sys.modules if m.startswith('gossip')))"
    )
    command, environ = [sys.executable, "-c", program], {"GOSSIPCAR_URL": node.url}
    process = subprocess.run(command, env=environ, cwd=ROOT, capture_output=True, text=True, check=True)
    loaded = {name.split(".")[1] for name in process.stdout.split()[1:]}
    assert loaded == {"__main__", "cli", "client", "parsing"}
    assert "gossip.cli.transfer" not in process.stdout.split()  # it is slow to import


def test_ctrl_c_kills_a_waiting_command_without_a_traceback() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with started_command("get", "a", "--url", url) as waiting, silent.accept()[0] as connection:
            connection.recv(1000)
            waiting.send_signal(signal.SIGINT)
            _, errors = waiting.communicate(timeout=5)
    assert (waiting.returncode, errors) == (-signal.SIGINT, b"")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["get"], '... required: KEY; see gossipcar.py get --help'),
        (["put", "a"], '... required: VALUE; see gossipcar.py put --help'),
        (["get", b"\xff"], 'argument KEY: ... valid UTF-8; ...'),
        (["add", "a", "x"], "argument N: invalid int value: 'x'; ..."),
        (["put", "a", "1", "--ttl", "0"],
         "argument --ttl: '0' is not a positive ... 500ms ..."),
        (["put", "a", "1", "--wait", "most"],
         "argument --wait: 'most' ... majority or all; ..."),
        (["put", "a", "1", "--if-absent", "--if-match", "*"],
         "argument --if-match: not allowed with argument --if-absent; see gossipcar.py put --help"),
        (["keys", "--pre", "a"], "unrecognized arguments: --pre a; see gossipcar.py keys --help"),
        (
            ["get", "a", "--client-port=8081"],
            "unrecognized arguments: --client-port=8081; "
            "see gossipcar.py get --help",
        ),
        (["get", "a", "--url", "https://a"],
         "'https://a' is not ... http://localhost:8080"),
        (["get", "a", "--token-file", "/dev/null"], "--token-file cannot be used: /dev/null has no token"),
    ],
)  # fmt: skip
def test_wrong_usage_is_one_line_and_status_2(arguments: list[str | bytes], error: str) -> None:
    assert run_command("http://localhost:1", *arguments) == (2, b"", Like(f"gossipcar: {error}"))


@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("KEY", "... 'KEY'; did you mean keys?"),
        ("docter", "... 'docter'; did you mean doctor?"),
        ("xyz", "argument COMMAND: invalid choice: 'xyz'"),
    ],
)
def test_unknown_command_is_wrong_usage(typed: str, error: str) -> None:
    status, output, errors = run_command("http://localhost:1", typed, "a")
    assert (status, output, errors.count("\n")) == (2, b"", 1)
    assert errors == Like(f"gossipcar: {error}...")


@pytest.mark.parametrize(
    "command", ["get a", "put a 1", "delete a", "keys", "watch", "add a", "renew a 1", "limit a 1 1", "peers", "stats"]
)
def test_unreachable_node_is_one_line_and_status_3(command: str) -> None:
    url = f"http://localhost:{free_ports(1)[0]}"
    error = f"gossipcar: no node answers at {url}: Connection refused\n"
    assert run_command(url, *command.split()) == (3, b"", error)


@pytest.mark.parametrize("command", ["get a b", "keys", "add a", "peers", "stats"])
def test_another_server_is_one_line_and_status_3(command: str) -> None:
    with scripted_node([response(200, b"<html>\n</html>")]) as web:
        status, output, errors = run_command(web.url, *command.split())
    assert (status, output, errors.count("\n")) == (3, b"", 1)
    assert errors.startswith("gossipcar: another program answers at this address; ")


def test_mistakes_in_the_order_and_in_the_url_are_named() -> None:
    process = subprocess.run([*COMMAND, "--url", "http://localhost:1", "get", "a"], capture_output=True, timeout=20)
    assert process.stderr.startswith(b"gossipcar: the command comes first: gossipcar.py get ...")
    assert "ftp://x" in run_command("", "get", "a", "--url", "ftp://x")[2]


def test_refused_request_is_one_line_and_status_4(node: RunningNode, run: Run) -> None:
    fix = "write a shorter one, or raise MAX_VALUE_BYTES"
    too_large = (4, "", f"gossipcar: the value is too long (limit 1000 bytes); {fix}\n")
    assert run("put", "large", "-", stdin=b"x" * 5_000_000) == too_large
    assert run("get", "") == (4, "", Like("gossipcar: a key is empty; ..."))
    run("put", "text", "x")
    status, output, errors = run("add", "text")
    assert (status, output, errors.count("\n")) == (4, "", 1)
    status, _, errors = run_command(node.peer_url, "get", "text")
    assert status == 4
    assert errors == Like("gossipcar: ... port for clients: CLIENT_PORT")


def test_warning_of_the_node_is_printed(run: Run) -> None:
    warning = Like("gossipcar: warning: a prefix is no pattern; ...")
    assert run("delete", "--prefix", "user:*") == (0, "0\n", warning)


def test_missing_token_is_explained() -> None:
    sentence = "... Authorization: Bearer <token>"
    with scripted_node([response(401, f"{sentence}\n".encode())]) as node:
        hint = "... --token-file or GOSSIPCAR_TOKEN_FILE"
        assert run_command(node.url, "get", "a") == (4, b"", Like(f"gossipcar: {sentence}; {hint}"))


def test_closed_pipe_ends_a_command_quietly(node: RunningNode) -> None:
    for number in range(100):
        node.put(f"page/{number}", b"x" * 1000)
    reader, writer = os.pipe()
    os.close(reader)
    for arguments in (["keys", "--values"], ["get", "page/1"], ["stats"], ["get", "--help"]):
        process = subprocess.run(
            [*COMMAND, *arguments], env={"GOSSIPCAR_URL": node.url}, stdout=writer, stderr=subprocess.PIPE, check=False
        )
        assert (process.returncode, process.stderr) == (0, b"")
    os.close(writer)


@pytest.mark.parametrize(
    ("words", "status", "errors"),
    [
        ("get full >/dev/full", 4, Like("gossipcar: standard output: No space left ...")),
        ("get full >&-", 4, "gossipcar: standard output: Bad file descriptor\n"),
        ("put full - <&-", 2, "gossipcar: standard input: Bad file descriptor\n"),
        ("put quiet 1 <&- >&-", 0, ""),
    ],
)
def test_unusable_input_or_output_is_one_line(node: RunningNode, words: str, status: int, errors: str) -> None:
    node.put("full", b"x" * 900)
    shell = ["sh", "-c", f"{sys.executable} {ROOT}/gossipcar.py {words}"]
    environ = {"GOSSIPCAR_URL": node.url}
    process = subprocess.run(shell, env=environ, capture_output=True, text=True, timeout=20, check=False)
    assert (process.returncode, process.stderr) == (status, errors)
