"""The file that `export` writes and `import` reads: JSON Lines with a header, a record for each key, and an end line.

Nodes write and parse the records (`gossip.frontends.http.transfer`). This module handles the lines around the records.

Invariants:

- Detectable truncation: the end line has the number of records, so a file that was cut off is never taken as complete.
- Bounded memory: a file is read in batches of lines, whatever its size.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from itertools import filterfalse
from typing import Any, NamedTuple

from gossip.cli.file_lines import MAX_LINE_CHARACTERS, Input, read_lines
from gossip.cli.file_lines import DamagedFile as DamagedFile
from gossip.parsing.export_frame import FORMAT, VERSION
from gossip.parsing.json_fields import AmbiguousField, FieldNames
from gossip.parsing.text import codec_of

FORMS = "import takes a file that `export` wrote (also in gzip), a seed file or folder, or the URL of a Redis server"

HEADER = json.dumps({"format": FORMAT, "version": VERSION}).encode() + b"\n"

BATCH_LINES, BATCH_BYTES = 1_000, 256 * 1024
"""The most lines and bytes of an export file that `import` sends in one request. A longer line is sent alone."""

_MAX_FRAME_CHARACTERS = 1_000
"""Maximum characters in an export file's first line (the header) or last line (which has the number of keys)."""

_KUBECTL_NOTES = (b"Defaulted container ", b"Defaulting container ", b"Use 'kubectl describe ", b"Unable to use a TTY")
"""The starts of the lines that `kubectl exec` writes before a command's output. `2>&1` puts them into the file."""


class Batch(NamedTuple):
    """Consecutive lines of an export, in UTF-8. Blank lines are included, so that a node can number the lines."""

    first_line: int
    lines: bytes


def end_line(keys: int) -> bytes:
    """Returns the last line of an export file. It states the number of `keys`, so that truncation can be detected."""
    return json.dumps({"end": True, "keys": keys}).encode() + b"\n"


def is_meant_as_export(file: Input) -> bool:
    """Returns whether a file begins with an export's header, or is compressed, as only an export may be."""
    lines = (line.encode() for line in file.start.decode(codec_of(file.start), "replace").split("\n"))
    return file.is_gzip or _names_format(next(filterfalse(_precedes_header, lines), b""))


def _precedes_header(line: bytes) -> bool:
    return not line.strip() or line.startswith(_KUBECTL_NOTES)


def _names_format(line: bytes) -> bool:
    return any(name.lower() == "format" and value == FORMAT for name, value in _parse_short_object(line).items())


def read_batches(file: Input) -> Iterator[Batch]:
    """Reads an export file's header, and returns its lines, one per key, in batches.

    Raises OSError or DamagedFile, and so does the iterator.
    """
    lines = read_lines(file)
    return _read_records(lines, _read_header(lines))


def _read_records(lines: Iterator[tuple[int, bytes]], number: int) -> Iterator[Batch]:
    """Yields the batches that follow the header at line `number`."""
    records = 0
    end: Mapping[str, Any] | None = None

    def up_to_end_line() -> Iterator[tuple[int, bytes]]:
        nonlocal number, records, end
        for number, line in lines:
            if len(line) >= MAX_LINE_CHARACTERS:
                raise DamagedFile(f"line {number}: the line is too long for a record; export again")
            if end := _parse_end_line(number, line):
                return
            records += bool(line.strip())
            yield number, line

    yield from in_batches(up_to_end_line())
    if not end:
        raise DamagedFile(f"line {number}: the export is cut off after this line; export again")
    if end.get("keys") != records:
        raise DamagedFile(
            f"line {number}: the export should have {end.get('keys')} keys, but has {records}; "
            "export again, or correct this line if you have added or removed keys"
        )
    for number, line in lines:
        if line.strip():
            raise DamagedFile(f"line {number}: there is text after the end of the export; import one export at a time")


def in_batches(lines: Iterable[tuple[int, bytes]]) -> Iterator[Batch]:
    """Groups consecutive (line number, line) into batches."""
    batch: list[bytes] = []
    first_line = size = 0
    for number, line in lines:
        if batch and (len(batch) == BATCH_LINES or size + len(line) > BATCH_BYTES):
            yield Batch(first_line, b"".join(batch))
            batch = []
        if not batch:
            first_line, size = number, 0
        batch.append(line)
        size += len(line)
    if batch:
        yield Batch(first_line, b"".join(batch))


def _read_header(lines: Iterator[tuple[int, bytes]]) -> int:
    """Consumes an export file's lines up to its header, and returns the header's line number. Raises DamagedFile."""
    for number, line in lines:
        if _precedes_header(line):
            continue
        header = _parse_frame(number, line, "format", "version")
        if header.get("format") != FORMAT:
            break
        if header.get("version") != VERSION:
            raise DamagedFile(
                f"line {number}: the export has version {json.dumps(header.get('version'))}, but this release reads "
                f"version {VERSION}; import it with the release that wrote it"
            )
        return number
    raise DamagedFile(f"this is not an export; {FORMS}")


def _parse_end_line(number: int, line: bytes) -> Mapping[str, Any] | None:
    """Returns the JSON fields of an export file's closing line, which has the number of keys; None for other lines."""
    # Only the export's closing line is wanted, so lines without `"end"` are not parsed as JSON.
    fields = _parse_frame(number, line, "end", "keys") if b'"end"' in line[:_MAX_FRAME_CHARACTERS].lower() else {}
    return fields if fields.get("end") is True else None


def _parse_frame(number: int, line: bytes, *names: str) -> Mapping[str, Any]:
    """Returns the fields of an export file's header or closing line; none if the line is not a short JSON object.

    `names` are the fields that such a line has. Raises DamagedFile.
    """
    try:
        return FieldNames(*names, exact_wins=True).respell(_parse_short_object(line))
    except AmbiguousField as error:
        raise DamagedFile(f"line {number}: {error}") from None


def _parse_short_object(line: bytes) -> dict[str, Any]:
    try:
        fields = json.loads(line) if len(line) <= _MAX_FRAME_CHARACTERS else None
    except RecursionError, ValueError:
        return {}
    return fields if isinstance(fields, dict) else {}
