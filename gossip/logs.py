"""The log: one line per event, as logfmt or JSON. Texts from peers, clients and exceptions can't add lines.

Rule 1: the message of an event is a constant sentence. Details go into fields, by `extra`.
Rule 2: in logfmt, a value that is not a plain word is written as a JSON string: ASCII, without line breaks.
Rule 3: of a repeated warning or error only the first is written. The others are counted, and `summarize_repeats` writes
        one line for them. Refusals of different commands, or for different reasons, are no repeats.
        So a permanent failure cannot fill a disk. The ends of problems are counted, too (`log_end`),
        and come after the last line about their problem.

`FaultReporter` counts the faults of peers and of the network by kind, and logs them.
"""

import json
import logging
import re
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterable
from types import TracebackType

from gossip.output import LineWriter

SUMMARY_SECONDS = 60.0
"""How often to call `LogHandler.summarize_repeats`."""

MAX_CHARACTERS = 4096
"""Longer values are truncated in the middle, because log collectors split lines of more than 16 KiB."""

_MAX_KINDS = 100
_STANDARD_FIELDS = {*vars(logging.makeLogRecord({})), "message", "asctime", "taskName"}
_PLAIN_WORD = re.compile(r"[!#-<>-\[\]-~]+")

log = logging.getLogger("gossipcar.node")
faults_log = logging.getLogger("gossipcar.faults")


def log_end(message: str, **fields: object) -> None:
    faults_log.info(message, extra=fields)


class Logfmt(logging.Formatter):
    """Formats an event as `name=value` pairs."""

    converter = staticmethod(time.gmtime)
    default_time_format = "%Y-%m-%dT%H:%M:%S"
    default_msec_format = "%s.%03dZ"

    def format(self, record: logging.LogRecord) -> str:
        return " ".join(f"{name}={_quote(value)}" for name, value in self.fields(record).items())

    def fields(self, record: logging.LogRecord) -> dict[str, object]:
        fields: dict[str, object] = {
            "time": self.formatTime(record),
            "level": record.levelname.lower(),
            "logger": record.name.removeprefix("gossipcar."),
            "msg": record.getMessage(),
            **{name: value for name, value in vars(record).items() if name not in _STANDARD_FIELDS},
        }
        if error := _exception_of(record):
            fields["error"] = _describe(error)
            fields["trace"] = "".join(traceback.format_exception(type(error), error, error.__traceback__))
        return {name: _truncate(value) for name, value in fields.items()}


class Json(Logfmt):
    def format(self, record: logging.LogRecord) -> str:
        return json.dumps(self.fields(record))


def _quote(value: object) -> str:
    return value if isinstance(value, str) and _PLAIN_WORD.fullmatch(value) else json.dumps(value)


def _truncate(value: object) -> object:
    """Returns numbers as they are, and anything else as text of limited length."""
    if isinstance(value, (int, float)):
        return value
    text, half = str(value), MAX_CHARACTERS // 2
    return text if len(text) <= MAX_CHARACTERS else f"{text[:half]} ... {text[-half:]}"


def _exception_of(record: logging.LogRecord) -> BaseException | None:
    return record.exc_info[1] if record.exc_info else None


def _describe(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(type(error), error)).strip()


class LogHandler(logging.Handler):
    """Writes events to an output, and counts repeated warnings and errors instead (rule 3)."""

    def __init__(self, log_format: str, output: LineWriter) -> None:
        super().__init__()
        self.setFormatter(Json() if log_format == "json" else Logfmt())
        self.output = output
        output.describe_gap = self._describe_gap
        self._repeats: dict[tuple[object, ...], logging.LogRecord | None] = {}
        """For each kind of event written: its latest repeat, whose `count` includes the earlier ones."""

    def emit(self, record: logging.LogRecord) -> None:
        is_end = record.levelno < logging.WARNING and record.name == faults_log.name
        if record.levelno < logging.WARNING and not is_end:
            self._write(record)
        elif not self._is_repeat(record):
            if is_end:
                self._write_repeats()
            self._write(record)

    def summarize_repeats(self) -> None:
        """Writes the latest repeat of each kind, with the count since the last summary.

        A kind without repeats since then is forgotten, so its next event is written at once.
        """
        self.acquire()
        try:
            self._repeats = {kind: latest for kind, latest in self._repeats.items() if latest}
            self._write_repeats()
        finally:
            self.release()

    def _write_repeats(self) -> None:
        repeats = [latest for latest in self._repeats.values() if latest]
        self._repeats = dict.fromkeys(self._repeats)
        for latest in sorted(repeats, key=lambda record: record.created):
            fields = {name: value for name, value in vars(latest).items() if name not in ("created", "msecs")}
            self._write(logging.makeLogRecord(fields))  # with the time of the summary

    def _write(self, record: logging.LogRecord) -> None:
        try:
            self.output.write(self.format(record) + "\n")
        except Exception:
            self.handleError(record)

    def _describe_gap(self, count: int) -> str:
        message = "log lines were dropped, because nobody read them in time"
        event = {"name": log.name, "levelname": "WARNING", "msg": message, "count": count}
        return self.format(logging.makeLogRecord(event)) + "\n"

    def _is_repeat(self, record: logging.LogRecord) -> bool:
        """Returns whether this kind of event was written before; if so, counts the record."""
        error = _exception_of(record)
        kind = (record.name, str(record.msg), type(error), self._refusal_of(record))
        if kind not in self._repeats:
            self._repeats[kind] = None
            return False
        if error:  # keep the text only: a traceback keeps all its frames alive
            record.error, record.exc_info = _describe(error), None
        record.count = getattr(record, "count", 1) + getattr(self._repeats[kind], "count", 0)
        self._repeats[kind] = record
        return True

    def _refusal_of(self, record: logging.LogRecord) -> tuple[object, ...]:
        """Returns what tells one refused command from another; nothing for other events."""
        fields = vars(record)
        if "command" not in fields:
            return ()
        # The reason may quote a client. So its numbers are ignored, and all of it once there are many kinds.
        reason = re.sub("[0-9]+", "", str(fields.get("error"))) if len(self._repeats) < _MAX_KINDS else ""
        return fields.get("protocol"), fields["command"], reason


def configure(level: str, log_format: str, output: LineWriter) -> LogHandler:
    """Sets up the log for the whole process, including warnings and uncaught exceptions."""
    handler = LogHandler(log_format, output)
    logging.basicConfig(level=level.upper(), handlers=[handler])
    logging.getLogger("gossipcar.access").setLevel(logging.INFO)  # ACCESS_LOG alone turns it on or off
    logging.raiseExceptions = False  # if the log cannot be written, there is nowhere to report it
    logging.captureWarnings(True)
    sys.excepthook = _log_uncaught
    threading.excepthook = lambda ended: _log_uncaught(ended.exc_type, ended.exc_value, ended.exc_traceback)
    sys.unraisablehook = lambda failed: log.error("an object could not be finalized", exc_info=failed.exc_value)
    return handler


def remove_keys(record: logging.LogRecord) -> bool:
    """Leaves keys out of an event of the access log."""
    fields = vars(record)
    for name in ("query", "keys"):
        fields.pop(name, None)
    if "path" in fields:
        fields["path"] = re.sub("^(/[^/]+)/.+", r"\1/...", fields["path"])
    return True


def dropped_lines() -> int:
    """Returns how many lines of this process's log were dropped."""
    return sum(handler.output.dropped for handler in logging.getLogger().handlers if isinstance(handler, LogHandler))


def _log_uncaught(kind: type[BaseException], error: BaseException | None, trace: TracebackType | None) -> None:
    if error and not issubclass(kind, SystemExit):
        log.critical("a thread stopped because of an error", exc_info=(kind, error, trace))


class FaultReporter:
    """Counts and logs faults by kind. Safe to use from any thread.

    A kind is a short phrase from a fixed set, so that no peer can make the counts grow without bound.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()

    def note(self, kind: str, detail: str, count: int = 1) -> None:
        with self._lock:
            self._counts[kind] += count
        faults_log.warning(kind, extra={"error": detail} if count == 1 else {"error": detail, "count": count})

    def note_all(self, faults: Iterable[tuple[str, str, int]]) -> None:
        """Notes faults given as kind, detail and count."""
        for kind, detail, count in faults:
            self.note(kind, detail, count)

    def note_withheld(self, count: int) -> None:
        """Notes entries that a peer would not accept. The two nodes differ until that is fixed."""
        if count:
            self.note(
                "entry withheld", "a peer accepts only smaller values; set the same MAX_VALUE_BYTES on all nodes", count
            )

    @property
    def counts(self) -> dict[str, int]:
        with self._lock:
            return dict(self._counts)
