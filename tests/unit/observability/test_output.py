"""`LineWriter` with streams that are slow, closed or full."""

import os
import sys
import threading
from typing import TextIO

import pytest

from gossip.observability.output import LineWriter

LINES = [f"line {number}\n" for number in range(9000)]


def pipe() -> tuple[TextIO, TextIO]:
    reader, writer = os.pipe()
    return open(reader), open(writer, "w")


@pytest.mark.skipif(sys.platform == "win32", reason="unavoidable: Windows can't wait for a pipe")
def test_lines_arrive_in_order_even_through_a_non_blocking_pipe() -> None:
    reader, stream = pipe()
    os.set_blocking(stream.fileno(), False)
    with reader, stream:
        output = LineWriter(stream)
        for line in LINES:
            output.write(line)
        assert [reader.readline() for _ in LINES] == LINES
        assert output.close()


def test_lines_that_cannot_be_written_are_counted() -> None:
    reader, stream = pipe()
    reader.close()
    with stream:
        output = LineWriter(stream)
        output.write("a\n")
        assert not output.close()
    assert output.dropped == 1


def test_lines_for_a_missing_stream_are_discarded() -> None:
    output = LineWriter(None)
    output.write("a\n")
    assert output.close()


def test_lines_are_written_at_the_end_if_no_thread_can_start(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail)
    reader, stream = pipe()
    with reader:
        with stream:
            output = LineWriter(stream)
            output.write("a\n")
            assert output.close()
        assert reader.read() == "a\n"
