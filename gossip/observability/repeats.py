"""Decides which log records are written at once, and which are held for a summary, so that no fault floods the log.

- A *repeat* is a warning or error with the message of an earlier one. Repeats are counted, and the summary writes the
  latest one with their `count`, and the times of the `first` and the `last`.
- A *state line* has the field `SUBJECT`, such as a peer. A warning says that the subject has a problem, and any other
  line that it has none. A change of state is written at once, and drops the held repeats of the old state. So the last
  line about a subject shows its state, for up to `_MAX_SUBJECTS` subjects.
- A subject is *flapping* after `MAX_CHANGES` changes between two summaries. One line says so, and the next summary has
  its state.
"""

import logging
import re
from dataclasses import dataclass, field

SUBJECT = "_subject"
"""The key in a record's `extra` that makes it a state line. The log doesn't show it."""

MAX_CHANGES = 6
"""Enough for three restarts of a peer."""

_MAX_SUBJECTS = 100
"""Limit on the subjects whose state is tracked. State lines about further ones are suppressed like repeats."""

_MAX_KINDS = 100
"""Limit on the distinct log messages that are tracked to suppress repeats. Beyond it, warnings count as repeats even
if the texts that quote a client's input differ."""

_PROBLEM = "problem"


@dataclass
class Repeats:
    """The held records of one kind."""

    latest: logging.LogRecord
    first: float
    """When the first was made, in seconds since the Unix epoch."""
    count: int


@dataclass
class _Subject:
    state: str = ""
    """`_PROBLEM`, or the message of the latest line."""
    written: set[str] = field(default_factory=set)
    """The messages that were written since the state changed."""
    held: Repeats | None = None
    changes: int = 0
    """Number of changes since the last summary."""


class RepeatFilter:
    """The held records of one log. The caller serializes the calls."""

    def __init__(self) -> None:
        self._kinds: dict[tuple[object, ...], Repeats | None] = {}
        """The repeats of each kind of record that was written; None if there are none."""
        self._subjects: dict[str, _Subject] = {}

    def admit(self, record: logging.LogRecord) -> list[logging.LogRecord | Repeats]:
        """Returns the lines to write now for a new record."""
        name = getattr(record, SUBJECT, "")
        if name and (name in self._subjects or len(self._subjects) < _MAX_SUBJECTS):
            return self._admit_state(name, record)
        if record.levelno < logging.WARNING and not name:
            return [record]
        kind = self._kind_of(record)
        if kind not in self._kinds:
            self._kinds[kind] = None
            return [record]
        self._kinds[kind] = _add(self._kinds[kind], record)
        return []

    def summarize(self) -> list[Repeats]:
        """Returns all held records, oldest first. A kind or subject that had none is written at once next time."""
        self._kinds = {kind: held for kind, held in self._kinds.items() if held}
        self._subjects = {name: subject for name, subject in self._subjects.items() if subject.held}
        summary = self._release_repeats()
        for subject in self._subjects.values():
            assert subject.held
            summary.append(subject.held)
            subject.written.add(subject.held.latest.msg)
            subject.held, subject.changes = None, 0
        return sorted(summary, key=lambda held: held.latest.created)

    def _admit_state(self, name: str, record: logging.LogRecord) -> list[logging.LogRecord | Repeats]:
        subject = self._subjects.setdefault(name, _Subject())
        state = _PROBLEM if record.levelno >= logging.WARNING else record.msg
        if state != subject.state:
            subject.state, subject.written, subject.held = state, set(), None
            subject.changes += 1
            if subject.changes == MAX_CHANGES + 1:
                subject.held = _add(None, record)
                return [_flapping(name, record)]
        if subject.changes > MAX_CHANGES or record.msg in subject.written:
            subject.held = _add(subject.held, record)
            return []
        subject.written.add(record.msg)
        # Other warnings may be effects of the problem that has just ended, so they must not follow the recovery.
        return [record] if state == _PROBLEM else [*self._release_repeats(), record]

    def _release_repeats(self) -> list[Repeats]:
        repeats = [held for held in self._kinds.values() if held]
        self._kinds = dict.fromkeys(self._kinds)
        return sorted(repeats, key=lambda held: held.latest.created)

    def _kind_of(self, record: logging.LogRecord) -> tuple[object, ...]:
        """Returns what a record shares with its repeats: logger, level, message, exception type and cause."""
        fields = vars(record)
        text = fields.get("error") if "command" in fields else fields.get("problem")
        # The text may quote a client's input. To bound the table, ignore its digits, and all of it in a full table.
        text = re.sub("[0-9]+", "", str(text or "")) if len(self._kinds) < _MAX_KINDS else ""
        cause = *map(fields.get, ("limit", "reason", "protocol", "command")), text
        return record.name, record.levelno, str(record.msg), record.exc_info and record.exc_info[0], cause


def _add(held: Repeats | None, record: logging.LogRecord) -> Repeats:
    count = getattr(record, "count", 1)
    return Repeats(record, held.first, held.count + count) if held else Repeats(record, record.created, count)


def _flapping(subject: str, record: logging.LogRecord) -> logging.LogRecord:
    level = {"levelno": logging.WARNING, "levelname": "WARNING"}
    fields = {"subject": subject, "so": "its state is logged again within a minute"}
    return logging.makeLogRecord({"name": record.name, "msg": "flapping", **level, **fields})
