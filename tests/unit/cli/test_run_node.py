"""The command line of a node: one line per error, exit statuses, `--help`."""

import io
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from gossip import __version__
from gossip.cli import run_node
from gossip.cli.run_node import main
from gossip.config.settings import SETTINGS
from gossip.observability import logs
from tests.support.messages import Like


@pytest.fixture(autouse=True)
def keep_logging(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps `main` from configuring the global logging of the test process."""
    monkeypatch.setattr(logs, "configure", lambda level, log_format, output: logs.LogHandler(log_format, output))


@pytest.fixture(autouse=True)
def keep_allocator(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps `main` from tuning the allocator of the test process, which would slow down each later test's store."""
    monkeypatch.setattr(run_node, "configure_allocator", lambda: None)


@pytest.fixture(autouse=True)
def run_exit_handlers(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Ends the log's thread after the test, as `main` leaves that to the exit of the process."""
    with ExitStack() as handlers:
        monkeypatch.setattr(run_node, "atexit", SimpleNamespace(register=handlers.callback))
        yield


@pytest.fixture(autouse=True)
def keep_signal_handlers() -> Iterator[None]:
    """Restores the signal handlers that `main` replaces, so that Ctrl-C still ends the test run."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    yield
    signal.set_wakeup_fd(-1)
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.mark.parametrize(
    ("argv", "environ", "line"),
    [
        (["--log-level=loud"], {}, "--log-level 'loud' is not allowed: give debug, info, warning, error or critical"),
        ([], {"LOG_LEVEL": "loud"}, "LOG_LEVEL=loud is not allowed: give debug, info, warning, error or critical"),
        (["--colour=red"], {}, "unrecognized arguments: --colour=red; see --help"),
        (["--client=1"], {}, "unrecognized arguments: --client=1; did you mean --client-port?"),
        (["--check", "redis://:pw@host"], {}, "unrecognized arguments: --check <URL>; see --help"),
        (["--redis"], {}, "unrecognized arguments: --redis; did you mean --redis-port?"),
        (["--Memcached=1"], {}, "unrecognized arguments: --Memcached=1; did you mean --memcached-port?"),
        (["-redis-port", "1"], {}, "unrecognized arguments: -redis-port 1; did you mean --redis-port?"),
        (["--bind", "::"], {}, "unrecognized arguments: --bind ::; see --help"),
        (
            ["--port", "81"],
            {},
            "unrecognized arguments: --port 81; did you mean --client-port or --memcached-port or --redis-port or "
            "--peer-port?",
        ),
        (["--peer=a"], {}, "unrecognized arguments: --peer=a; did you mean --peers?"),
        (["--client_port", "81"], {}, "unrecognized arguments: --client_port 81; did you mean --client-port?"),
        (
            ["--peer-secret", "sesame"],
            {},
            "unrecognized arguments: --peer-secret ...; did you mean --peer-secret-file or --peer-secret-mode?",
        ),
        (["--auth-token", "/"], {}, "unrecognized arguments: --auth-token ...; see --help"),
        (["--peer-secret-file", "new", "old", "older"], {}, "unrecognized arguments: ...; see --help"),
        (["--token-file=sesame"], {}, "unrecognized arguments: --token-file ...; did you mean --client-token-file?"),
        (["--peer-secret-file", __file__, "start"], {}, "unrecognized arguments: start; see --help"),
        (["--cluster-name", "demo", "--bogus"], {}, "unrecognized arguments: --bogus; see --help"),
        (["start"], {}, "unrecognized arguments: start; see --help"),
        (["--peers"], {}, "argument --peers: expected one argument; see --help"),
    ],
)
def test_wrong_setting_is_one_line_and_status_2(
    argv: list[str], environ: dict[str, str], line: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(argv, environ) == 2
    assert capfd.readouterr() == ("", f"gossipcar: {line}\n")


@pytest.mark.parametrize(
    ("argv", "flag"),
    [
        (["--requirepass", "sesame"], "--requirepass"),
        (["--save=", "--requirepass=sesame"], "--requirepass"),
        (["--requirepass sesame"], "--requirepass"),
        (["--redis-password", "sesame"], "--redis-password"),
    ],
)
def test_password_flag_is_refused_without_its_value(
    argv: list[str], flag: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(argv, {}) == 2
    output, errors = capfd.readouterr()
    assert (output, errors) == ("", Like(f"gossipcar: {flag} is not a setting; ... CLIENT_TOKEN_FILE ..."))
    assert "sesame" not in errors


@pytest.mark.parametrize("name", ["CLIENT_PORT", "PEER_PORT"])
def test_busy_port_is_one_line_and_status_1(name: str, capfd: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        environ = {"CLIENT_HOST": "127.0.0.1", "PEER_HOST": "127.0.0.1", "CLIENT_PORT": "0", "PEER_PORT": "0"}
        assert main([], {**environ, name: str(port)}) == 1
    line = f"gossipcar: {name} {port} cannot be opened at 127.0.0.1 (Address already in use); "
    line += f"choose another port with --{name.lower().replace('_', '-')}\n"
    assert capfd.readouterr() == ("", line)


def test_busy_port_from_an_applications_variable_says_how_to_close_it(capfd: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert main([], {"CLIENT_HOST": "127.0.0.1", "CLIENT_PORT": "0", "REDIS_PORT": str(port)}) == 1
    assert capfd.readouterr().err == (
        Like(f"gossipcar: REDIS_PORT {port} ... 127.0.0.1 (Address already in use); ... --redis-port=''")
    )


def test_repeats_in_the_log_are_summarized_until_a_signal_comes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "SUMMARY_SECONDS", 0.01)
    signals, written = socket.socketpair()
    summaries: list[None] = []

    class Handler(logs.LogHandler):
        def summarize_repeats(self) -> None:
            summaries.append(None)
            if len(summaries) == 3:
                written.send(bytes([signal.SIGTERM]))

    with signals, written:
        run_node._wait_for_signal(signals, Handler("logfmt", io.StringIO()))
    assert len(summaries) == 3


def output_of(flag: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> str:
    monkeypatch.setenv("COLUMNS", "10000")
    with pytest.raises(SystemExit) as caught:
        main([flag], {})
    assert caught.value.code == 0
    return capfd.readouterr().out


def test_help_describes_each_setting(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> None:
    text = output_of("--help", monkeypatch, capfd)
    assert "--log-level LEVEL" in text
    first_screen = text.splitlines()[:24]
    assert first_screen[0].startswith("Gossipcar shares an in-memory key-value map")
    assert "  put        Write a value" in first_screen
    assert first_screen[-1].startswith("  doctor     ")
    assert max(map(len, first_screen[:2] + first_screen[5:])) < 80
    assert "\nsettings for logs:\n" in text
    assert "error or critical; default: info)" in " ".join(text.split())
    assert [setting.flag for setting in SETTINGS if f"\n  {setting.flag} " not in text] == []


def test_version(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> None:
    assert output_of("--version", monkeypatch, capfd) == f"gossipcar {__version__}\n"
