"""Structured logging: one line per event, as logfmt or JSON.

Invariants:
- Constant messages: the message of an event is a constant string. Details go into fields, through `extra`. Only
  the warnings about settings, which are logged once, are whole sentences.
- No log injection: text from peers, clients and exceptions cannot add lines. In logfmt, a value that is not a plain
  word is written as a JSON string: ASCII, without line breaks.
- Repeats are suppressed: a repeated warning or error is written only the first time, so a permanent failure cannot fill
  a disk. The repeats are counted, and `summarize_repeats` writes one line for them. Rejections of different commands,
  or for different reasons, are not repeats of each other, nor are warnings about different limits or problems.
- Recovery comes last: a recovery event (`log_recovery`) is written after the last line about its problem. Repeated
  recovery events are suppressed like warnings.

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

from gossip.observability.output import LineWriter

SUMMARY_SECONDS = 60.0
"""Seconds between two summaries of suppressed log events (`LogHandler.summarize_repeats`)."""

MAX_CHARACTERS = 4096
"""Maximum length of one field's value in a log line. A longer value is truncated in the middle, because log collectors
split lines of more than 16 KiB."""

_MAX_KINDS = 100
"""Limit on the distinct log messages that are tracked to suppress repeats. Beyond it, warnings count as repeats even
if the texts that quote a client's input differ."""
_STANDARD_FIELDS = {*vars(logging.makeLogRecord({})), "message", "asctime", "taskName"}
"""Attributes that every `LogRecord` has. Any other attribute came from `extra`, and is logged as a field."""
_PLAIN_WORD = re.compile(r"[!#-<>-\[\]-~]+")
"""Matches a logfmt value that needs no quotes: printable ASCII without space, quote, equals sign or backslash."""

log = logging.getLogger("gossipcar.node")
faults_log = logging.getLogger("gossipcar.faults")
"""The logger for faults of peers. Repeats of its lines are suppressed at every level, because peers retry often."""


def log_recovery(message: str, **fields: object) -> None:
    """Logs that a problem has ended, such as a peer that answers again, after any suppressed warnings about it."""
    faults_log.info(message, extra=fields)


class Logfmt(logging.Formatter):
    """Formats an event as `name=value` pairs."""

    converter = staticmethod(time.gmtime)
    default_time_format = "%Y-%m-%dT%H:%M:%S"
    default_msec_format = "%s.%03dZ"

    def format(self, record: logging.LogRecord) -> str:
        return " ".join(f"{name}={_quote(value)}" for name, value in self.fields(record).items())

    def fields(self, record: logging.LogRecord) -> dict[str, object]:
        """Returns a log line's fields by name: time, level, logger, message, `extra` fields and any exception."""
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
    """Formats an event as one JSON object, with the same fields as the logfmt format."""

    def format(self, record: logging.LogRecord) -> str:
        return json.dumps(self.fields(record))


def _quote(value: object) -> str:
    return value if isinstance(value, str) and _PLAIN_WORD.fullmatch(value) else json.dumps(value)


def _truncate(value: object) -> object:
    """Returns a number unchanged, and any other value as text, cut in the middle if it exceeds MAX_CHARACTERS."""
    if isinstance(value, (int, float)):
        return value
    text, half = str(value), MAX_CHARACTERS // 2
    return text if len(text) <= MAX_CHARACTERS else f"{text[:half]} ... {text[-half:]}"


def _exception_of(record: logging.LogRecord) -> BaseException | None:
    return record.exc_info[1] if record.exc_info else None


def _describe(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(type(error), error)).strip()


class LogHandler(logging.Handler):
    """Writes log events to a `LineWriter`. Repeats of a warning or error are counted instead of written."""

    def __init__(self, log_format: str, output: LineWriter) -> None:
        super().__init__()
        self.setFormatter(Json() if log_format == "json" else Logfmt())
        self.output = output
        self._repeats: dict[tuple[object, ...], logging.LogRecord | None] = {}
        """For each distinct message that was already logged: its latest suppressed repeat, or None if there is none.
        The record's `count` field is the number of suppressed repeats."""

    def emit(self, record: logging.LogRecord) -> None:
        is_recovery = record.levelno < logging.WARNING and record.name == faults_log.name
        if record.levelno < logging.WARNING and not is_recovery:
            self._write(record)
        elif not self._is_repeat(record):
            if is_recovery:
                self._write_repeats()
            self._write(record)

    def summarize_repeats(self) -> None:
        """Logs one line for each message whose repeats were suppressed: the latest repeat, and the number of repeats.

        A message that was not repeated since the last call is no longer tracked, so it is logged at once next time.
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
            # `fields` lacks the suppressed log record's timestamp, so the summary line shows the current time.
            self._write(logging.makeLogRecord(fields))

    def _write(self, record: logging.LogRecord) -> None:
        try:
            self.output.write(self.format(record) + "\n")
        except Exception:
            self.handleError(record)

    def describe_gap(self, count: int) -> str:
        """Returns the formatted warning line which reports that `count` log lines were dropped."""
        message = "log lines were dropped, because stderr was not read in time"
        event = {"name": log.name, "levelname": "WARNING", "msg": message, "count": count}
        return self.format(logging.makeLogRecord(event)) + "\n"

    def _is_repeat(self, record: logging.LogRecord) -> bool:
        """Returns whether `record` repeats an earlier one's logger, level, message, exception type and cause.

        If so, counts `record` as suppressed.
        """
        error = _exception_of(record)
        kind = (record.name, record.levelno, str(record.msg), type(error), self._cause_of(record))
        if kind not in self._repeats:
            self._repeats[kind] = None
            return False
        # Keep only the exception's text in a suppressed log record, because a traceback keeps all its frames alive.
        if error:
            record.error, record.exc_info = _describe(error), None
        record.count = getattr(record, "count", 1) + getattr(self._repeats[kind], "count", 0)
        self._repeats[kind] = record
        return True

    def _cause_of(self, record: logging.LogRecord) -> tuple[object, ...]:
        """Returns the fields that tell events with the same message apart, so that they are not taken for repeats."""
        fields = vars(record)
        text = fields.get("error") if "command" in fields else fields.get("problem")
        # The text may quote a client's input. To bound the table, ignore its digits, and all of it in a full table.
        text = re.sub("[0-9]+", "", str(text or "")) if len(self._repeats) < _MAX_KINDS else ""
        return *map(fields.get, ("limit", "reason", "protocol", "command")), text


def configure(level: str, log_format: str, output: LineWriter) -> LogHandler:
    """Sets up the log for the whole process, including warnings and uncaught exceptions."""
    handler = LogHandler(log_format, output)
    output.report_gaps_with(handler.describe_gap)
    logging.basicConfig(level=level.upper(), handlers=[handler])
    # The access log ignores LOG_LEVEL: only the ACCESS_LOG setting turns it on or off.
    logging.getLogger("gossipcar.access").setLevel(logging.INFO)
    # Ignore errors in writing the log, because there is nowhere to report them.
    logging.raiseExceptions = False
    logging.captureWarnings(True)
    sys.excepthook = _log_uncaught
    threading.excepthook = lambda ended: _log_uncaught(ended.exc_type, ended.exc_value, ended.exc_traceback)
    sys.unraisablehook = lambda failed: log.error("an object could not be finalized", exc_info=failed.exc_value)
    return handler


def remove_keys(record: logging.LogRecord) -> bool:
    """Logging filter for ACCESS_LOG=without-keys: strips the map's keys from an access log record. Drops no record."""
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
    """Counts and logs faults of peers and of the network, by kind. Thread-safe.

    A kind is a short phrase from a fixed set, so that no peer can make the table of counts grow without bound.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()

    def report(self, kind: str, detail: str, count: int = 1, is_expected: bool = False) -> None:
        """Counts `count` peer or network faults under the fixed phrase `kind`, and logs it with the error `detail`.

        A fault that `is_expected` during a rollout is logged as information, and any other as a warning.
        """
        with self._lock:
            self._counts[kind] += count
        write = faults_log.info if is_expected else faults_log.warning
        write(kind, extra={"error": detail} if count == 1 else {"error": detail, "count": count})

    def report_all(self, faults: Iterable[tuple[str, str, int]]) -> None:
        """Counts and logs several peer or network faults, each given as (fixed log message, error text, count)."""
        for kind, detail, count in faults:
            self.report(kind, detail, count)

    def report_withheld(self, count: int) -> None:
        """Reports `count` entries that were not sent to a peer, because their values exceed the peer's MAX_VALUE_BYTES.

        The two nodes stay out of sync until the peer accepts them. Does nothing if `count` is 0.
        """
        if count:
            advice = "upgrade it, or raise its MAX_VALUE_BYTES"
            self.report("entry withheld", f"a peer of an earlier release accepts only smaller values; {advice}", count)

    @property
    def counts(self) -> dict[str, int]:
        """Number of peer and network faults since the node started, by their log message."""
        with self._lock:
            return dict(self._counts)
