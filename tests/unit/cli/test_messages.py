"""What the commands say on standard error: warnings, and errors that blame the right party and quote no secret."""

import re
from contextlib import redirect_stderr

import pytest

from gossip.cli import client_commands
from gossip.cli.demo import nodes
from gossip.cli.doctor import ports
from gossip.client import Client
from tests.support.commands import run, run_command
from tests.support.messages import Like
from tests.support.scripted_node import response, scripted_node

NOWHERE = "http://localhost:1"
EMPTY_EXPORT = b'{"format": "gossipcar-export", "version": 1}\n{"end": true, "keys": 0}\n'


def export_nothing(*arguments: str) -> tuple[int, bytes, str]:
    with scripted_node([response(200)]) as node:
        return run_command(node.url, "export", *arguments)


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ([], "the map is empty"),
        (["--prefix=user:"], "no key begins with 'user:'"),
        (["--prefix=user:*"], "no key begins with 'user:*'"),
    ],
)
def test_export_of_nothing_says_so(flags, reason, tmp_path) -> None:
    warning, file = f"gossipcar: warning: exported no keys, because {reason}\n", tmp_path / "backup"
    assert export_nothing(*flags) == (0, EMPTY_EXPORT, warning)
    assert export_nothing(str(file), *flags) == export_nothing(str(file), *flags) == (0, b"", warning)
    assert file.read_bytes() == EMPTY_EXPORT


def test_export_of_nothing_says_that_it_has_replaced_a_backup(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    with scripted_node([response(200, b'{"key": "a", "value": ""}\n'), response(200)]) as node:
        assert run_command(node.url, "export", "backup") == (0, b"", "")
    warning = "... the map is empty; ... replaced backup ..."
    assert export_nothing("backup") == (0, b"", Like(f"gossipcar: warning: {warning}"))


def test_warning_stays_out_of_the_export_if_standard_error_is_closed(monkeypatch) -> None:
    monkeypatch.setattr("tests.support.commands.redirect_stderr", lambda _: redirect_stderr(None))
    assert export_nothing() == (0, EMPTY_EXPORT, "")


def test_warning_of_several_pages_is_printed_once() -> None:
    pages = [b'{"keys": ["a"], "next": "a"}', b'{"keys": ["b"], "next": null}']
    with scripted_node([response(200, page, 'Warning: 299 - "mind this"') for page in pages]) as node:
        assert run_command(node.url, "keys") == (0, b"a\nb\n", "gossipcar: warning: mind this\n")


@pytest.mark.parametrize("etag", ['"17-ab"\r', "17-ab\r", ' "17-ab"\r\n', 'ETag: "17-ab"\r'])
def test_etag_that_was_cut_from_headers_works(etag) -> None:
    with scripted_node([response(204, b"", 'ETag: "18-ab"')]) as node:
        assert run_command(node.url, "put", "k", "2", "--if-match", etag) == (0, b"", "")
        assert node.headers[0]["if-match"] == '"17-ab"'


@pytest.mark.parametrize(
    ("flag", "start"),
    [
        ('--if-match="17-ab"\r\nDate: today', "argument --if-match: "),
        ("--if-match=\u201c17-ab\u201d", "argument --if-match: "),
        ("--url=http://a..b", "'http://a..b' is not the URL of a node"),
    ],
)
def test_argument_that_cannot_be_sent_is_blamed(flag, start) -> None:
    status, _, errors = run_command(NOWHERE, "put", "k", "2", flag)
    assert (status, errors.startswith(f"gossipcar: {start}")) == (2, True), errors


def broken(*_, **__):
    raise KeyError("oops")


@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("get a", client_commands, "_run_get"),
        ("import none", Client, "stats"),
        ("doctor --client-port=1", Client, "stats"),
        ("doctor --client-port=0", ports, "open_servers"),
        ("demo", nodes, "free_ports"),
    ],
    ids=["get", "import", "doctor's request", "doctor", "demo"],
)
def test_own_bug_is_one_line_that_says_so(command, owner, name, monkeypatch) -> None:
    monkeypatch.setattr(owner, name, broken)
    monkeypatch.setattr("signal.signal", lambda *_: None)  # the demo's handlers would outlive this test
    monkeypatch.setattr("sys.stdin", None)
    status, _, errors = run_command(NOWHERE, *command.split())
    assert status == 4
    assert re.fullmatch(
        r"gossipcar: unexpected error in broken \(test_messages.py, line \d+\): KeyError: 'oops'; .* report it\n",
        errors,
    )


def test_other_error_of_the_system_is_not_blamed_on_standard_output(monkeypatch) -> None:
    monkeypatch.setattr(client_commands, "_run_get", lambda *_: open("none/none"))  # noqa: SIM115
    status, _, errors = run_command(NOWHERE, "get", "a")
    assert (status, "standard output" in errors, "FileNotFoundError" in errors) == (4, False, True)


@pytest.mark.parametrize("token", ["s3cret", "/s3cret/x", "s3cret\ns3cret", "s3cret" * 1000], ids=range(4))
def test_token_in_place_of_its_file_is_not_shown(token) -> None:
    for name, (status, _, errors) in {
        "--token-file": run(["get", "a", "--token-file", token], {}),
        "GOSSIPCAR_TOKEN_FILE": run(["get", "a"], {"GOSSIPCAR_TOKEN_FILE": token}),
    }.items():
        assert (status, "s3cret" in errors) == (2, False)
        assert errors.startswith(f"gossipcar: {name} cannot be used: ")


@pytest.mark.parametrize(
    "words",
    [
        "put a 1 --token-file s3cret1 s3cret2",  # as from `$(cat tokens)` without quotes
        "add a --token-file s3cret1 s3cret2",
        "stats --client-token-file s3cret",
        "stats --tokenfile=s3cret",
        "doctor --peer-secret-file s3cret1 s3cret2",
        "doctor --peer-tls-key=-----BEGIN PRIVATE KEY----- s3cret -----END PRIVATE KEY-----",
        "doctor --client-port=0 --peer-secret-file s3cret",
        "import rediss://localhost:1?ssl_certfile=s3cret&ssl_keyfile=s3cret",
    ],
)
def test_secret_in_a_wrong_command_line_is_not_shown(words) -> None:
    status, output, errors = run_command(NOWHERE, *words.split())
    assert status in (1, 2)
    assert "s3cret" not in output.decode() + errors


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["keys", "flags/"], "flags/; ... 'flags/', write --prefix flags/"),
        (["keys", "user:*"], "user:*; ... 'user:', write --prefix user:"),
        (["keys", "a=b c"], "a=b c; ... write --prefix 'a=b c'"),
        (["keys", "a  b"], "a b; ... write --prefix PREFIX"),
        (["keys", "a\tb"], "a b; ... write --prefix PREFIX"),
        (["keys", "a\xa0b"], "a b; ... write --prefix PREFIX"),
        (["keys", "é "], "é ; ... write --prefix 'é '"),
        (["keys", "*"], "*; for all keys, leave it out"),
        (["keys", "*:cart"], "*:cart; ... write --prefix PREFIX"),
        (["keys", "--token-file", "my", "s3cret"], "...; to select keys ... write --prefix PREFIX"),
        (["export", "backup", "flags/"], "flags/; ... 'flags/', write --prefix flags/"),
        (["keys", "values"], "values; the closest option is --values"),
        (["keys", "--prefix=a", "b"], "b"),
        (["keys", "http://localhost:1"], "http://localhost:1"),
        (["stats", "flags/"], "flags/"),
    ],
)
def test_argument_that_may_be_a_prefix_points_to_the_option(arguments, error) -> None:
    status, _, errors = run_command(NOWHERE, *arguments)
    assert (status, errors.partition("; see ")[0]) == (2, Like(f"gossipcar: unrecognized arguments: {error}"))
    assert not re.search(r"\bmy\b|s3cret", errors)


def test_export_to_a_file_that_looks_like_a_prefix_warns(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    warning = "'flags/' is the output file, ... --prefix PREFIX"
    with scripted_node([response(200, b'{"key": "a", "value": ""}\n'), response(200)]) as node:
        assert run_command(node.url, "export", "flags/") == (0, b"", Like(f"gossipcar: warning: {warning}"))
    assert b'"key": "a"' in (tmp_path / "flags").read_bytes()
