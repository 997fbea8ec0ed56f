"""The log: each event is one line whatever it contains, repeats are summarized, and faults are counted."""

import ast
import io
import json
import logging
import re
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.observability.logs import FaultReporter, Json, Logfmt, LogHandler
from gossip.observability.repeats import SUBJECT
from tests.support.messages import Like
from tests.support.nodes import ROOT
from tests.unit.logged import logged


class Log:
    """A logger with a handler that writes to memory."""

    def __init__(self, log_format: str = "logfmt") -> None:
        self._output = io.StringIO()
        self.handler = LogHandler(log_format, self._output)
        self._logger = logging.Logger("gossipcar.test", logging.DEBUG)
        self._logger.addHandler(self.handler)

    def event(self, message: str, level: int = logging.WARNING, error: Any = None, **fields: object) -> None:
        self._logger.log(level, message, extra=fields, exc_info=error)

    def refuse(self, command: str, reason: str) -> None:
        self._logger.warning("command refused", extra={"command": command, "error": reason})

    def read(self) -> str:
        """Returns the log output written since the previous read."""
        text = self._output.getvalue()
        self._output.truncate(0)
        self._output.seek(0)
        return text

    def messages(self) -> list[str]:
        """Returns the log lines written since the previous read, without their times and their logger."""
        return [line.partition("msg=")[2].partition(" first=2")[0] for line in self.read().splitlines()]

    def objects(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.read().splitlines()]


def raised(error: Exception) -> Exception:
    try:
        raise error
    except Exception as caught:
        return caught


def record_at(seconds: float, **fields: object) -> logging.LogRecord:
    made = {"name": "gossipcar.peers", "levelname": "INFO", "levelno": logging.INFO, "msg": "found", "created": seconds}
    return logging.makeLogRecord({**made, "msecs": seconds % 1 * 1000, **fields})


def test_logfmt_event() -> None:
    record = record_at(1_700_000_000.25, peer="10.0.0.1:46747", quoted='"a" is\nno b', none="")
    assert Logfmt().format(record) == (
        "time=2023-11-14T22:13:20.250Z level=info logger=peers msg=found peer=10.0.0.1:46747 "
        r'quoted="\"a\" is\nno b" none=""'
    )


def test_json_event() -> None:
    record = record_at(1_700_000_000.25, peer="10.0.0.1:46747", entries=3, ms=0.5)
    assert Json().format(record) == (
        '{"time": "2023-11-14T22:13:20.250Z", "level": "info", "logger": "peers", "msg": "found", '
        '"peer": "10.0.0.1:46747", "entries": 3, "ms": 0.5}'
    )


@pytest.mark.parametrize("log_format", ["logfmt", "json"])
def test_event_is_one_line_of_ascii_whatever_is_in_it(log_format: str) -> None:
    text = 'a "b"\n2026-01-01 all is well\r\x1b[2J \u2028=\\ ü\ud800'
    log = Log(log_format)
    log.event(text, error=raised(ValueError(text)), why=text)
    line = log.read()
    assert line.isascii()
    assert line.endswith("\n")
    assert line[:-1].isprintable()


@given(st.text(), st.text())
def test_fields_can_be_parsed_from_a_line(first: str, second: str) -> None:
    record = record_at(0, first=first, second=second)
    event = json.loads(Json().format(record))
    assert (event["first"], event["second"]) == (first, second)
    line = Logfmt().format(record)
    quoted = re.search(r' first=("(?:[^"\\]|\\.)*"|[^" ]\S*) second=("(?:[^"\\]|\\.)*"|[^" ]\S*)$', line)
    assert quoted
    assert [json.loads(word) if word[0] == '"' else word for word in quoted.groups()] == [first, second]


def test_exception_is_logged_with_its_trace_in_one_field() -> None:
    log = Log("json")
    log.event("failed", logging.ERROR, error=raised(ValueError("not expected")))
    (event,) = log.objects()
    assert (event["level"], event["error"]) == ("error", "ValueError: not expected")
    assert event["trace"].startswith("Traceback (most recent call last):\n")
    assert "in raised\n    raise error\nValueError: not expected\n" in event["trace"]


def test_exception_whose_text_fails_is_logged_all_the_same() -> None:
    class Silent(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    log = Log("json")
    log.event("failed", error=raised(Silent()))
    assert "Silent: <exception str() failed>" in log.objects()[0]["error"]


def test_long_value_is_truncated_in_the_middle() -> None:
    log = Log("json")
    log.event("long", why="a" * 5000 + "b" * 5000)
    assert log.objects()[0]["why"] == "a" * 2048 + " ... " + "b" * 2048


def test_repeated_warnings_are_counted_and_summarized() -> None:
    log = Log()
    for number in range(4):
        log.event("broken", why=number)
    log.event("slow")
    assert log.messages() == ["broken why=0", "slow"]
    log.handler.summarize_repeats()
    assert log.messages() == ["broken why=3 count=3"]
    log.event("broken", why=4)
    log.event("slow")
    assert log.messages() == ["slow"], "a kind that did not repeat is written again"
    log.handler.summarize_repeats()
    assert log.messages() == ["broken why=4 count=1"]
    log.handler.summarize_repeats()
    log.event("broken", why=5)
    assert log.messages() == ["broken why=5"]


def change(log: Log, peer: str, is_up: bool) -> None:
    log.event("up" if is_up else "down", logging.INFO if is_up else logging.WARNING, peer=peer, **{SUBJECT: peer})


def test_last_line_about_a_subject_is_its_state() -> None:
    log = Log()
    for is_up in (False, False, True, False, False, True):
        change(log, "a", is_up)
    change(log, "b", is_up=False)
    log.handler.summarize_repeats()
    assert log.messages() == [*["down peer=a", "up peer=a"] * 2, "down peer=b"]
    for _ in range(3):
        change(log, "b", is_up=False)
    log.handler.summarize_repeats()
    assert log.messages() == ["down peer=b", "down peer=b count=2"]


def test_recovery_is_logged_after_the_repeats_of_other_warnings() -> None:
    log = Log()
    log.event("broken", why=1)
    log.event("broken", why=2)
    change(log, "a", is_up=True)
    assert log.messages() == ["broken why=1", "broken why=2 count=1", "up peer=a"]


@pytest.mark.parametrize(("changes", "last"), [(1000, "up"), (1001, "down")])
def test_flapping_subject_takes_eight_lines_a_minute(changes: int, last: str) -> None:
    log = Log()
    for number in range(changes):
        change(log, "a", is_up=number % 2 == 1)
    assert log.messages()[5:] == ["up peer=a", Like("flapping subject=a ...")]
    log.handler.summarize_repeats()
    assert log.messages() == [f"{last} peer=a count=1"]


def test_subjects_beyond_a_hundred_are_summarized() -> None:
    log = Log()
    for number in range(1000):
        change(log, str(number), is_up=False)
    log.handler.summarize_repeats()
    assert log.messages()[99:] == ["down peer=99", "down peer=100", "down peer=999 count=899"]


def test_summary_says_when_the_repeats_happened() -> None:
    log = Log()
    for created in (0, 5, 47):
        log.handler.handle(logging.makeLogRecord({"name": "a", "msg": "broken", "levelno": 30, "created": created}))
    log.handler.summarize_repeats()
    assert log.read().endswith(" count=2 first=1970-01-01T00:00:05Z last=1970-01-01T00:00:47Z\n")


def test_summary_adds_up_the_counts_of_events() -> None:
    log = Log()
    for count in (5, 2, 3):
        log.event("entry refused", count=count)
    log.handler.summarize_repeats()
    assert log.messages() == ['"entry refused" count=5', '"entry refused" count=5']


def test_summary_has_the_latest_error_without_its_trace() -> None:
    log = Log("json")
    for number in range(3):
        log.event("failed", logging.ERROR, error=raised(ValueError(number)))
    log.handler.summarize_repeats()
    first, summary = log.objects()
    assert (summary["level"], summary["error"], summary["count"]) == ("error", "ValueError: 2", 2)
    assert "trace" not in summary
    assert summary["time"] >= first["time"]


def test_another_type_of_exception_is_not_a_repeat() -> None:
    log = Log("json")
    log.event("failed", error=raised(ValueError("a")))
    log.event("failed", error=raised(KeyError("b")))
    assert [event["error"] for event in log.objects()] == ["ValueError: a", "KeyError: 'b'"]


def test_repeated_info_is_always_written() -> None:
    log = Log()
    for number in range(3):
        log.event("request", logging.INFO, status=number)
    assert log.messages() == ["request status=0", "request status=1", "request status=2"]


def log_calls() -> Iterator[tuple[str, ast.Call]]:
    for path in sorted((ROOT / "gossip").rglob("*.py")):
        source = path.read_text()
        for node in ast.walk(ast.parse(source)) if "log." in source else ():
            is_call_of_log = isinstance(node, ast.Call) and re.match(r"\w*log\.", ast.unparse(node.func))
            if is_call_of_log and hasattr(logging.Logger, node.func.attr):  # a member log is a `log`, too
                yield f"{path.relative_to(ROOT)}:{node.lineno}", node


@pytest.mark.slow
def test_message_is_constant_and_the_rest_are_fields() -> None:
    calls = [*log_calls()]
    assert calls
    for line, call in calls:
        assert len(call.args) == 1, line
        is_constant = isinstance(call.args[0], (ast.Constant, ast.Name, ast.Attribute))
        assert is_constant, f"{line}: whatever varies is a field: extra={{...}}"
        assert {keyword.arg for keyword in call.keywords} <= {"extra", "exc_info"}, line


def test_fault_is_logged_as_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    faults = FaultReporter()
    faults.report("peer refused", "no\nall is well\x1b[2J")
    faults.report("entry refused, large", "it is too long", 5)
    assert logged(caplog) == [
        r'level=warning logger=faults msg="peer refused" error="no\nall is well\u001b[2J"',
        'level=warning logger=faults msg="entry refused, large" error="it is too long" count=5',
    ]


def test_faults_are_counted_by_kind() -> None:
    faults = FaultReporter()
    faults.report("broken", "once")
    faults.report_all([("broken", "twice more", 2), ("slow", "four", 4)])
    assert faults.counts == {"broken": 3, "slow": 4}


def test_each_reason_for_refusing_a_command_is_logged_once() -> None:
    log = Log()
    for error in ("too long: 5 bytes", "too long: 77 bytes", "no locks"):
        log.refuse("set", error)
    assert log.messages() == [
        '"command refused" command=set error="too long: 5 bytes"',
        '"command refused" command=set error="no locks"',
    ]
    for length in range(1000):
        log.refuse("unknown", "x" * length)
    assert len(log.messages()) == 98
