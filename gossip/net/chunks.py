"""Joins the small chunks of an outgoing message, which saves system calls and memory, and copies no large chunk."""

import math
from collections.abc import Iterable, Iterator


def join_small[C](chunks: Iterable[C], small_bytes: int, max_bytes: float = math.inf) -> Iterator[C | bytes]:
    """Yields the chunks, with adjacent `bytes` below `small_bytes` joined into chunks of at most `max_bytes`.

    Yields no empty bytes.
    """
    run: list[bytes] = []
    size = 0
    for chunk in chunks:
        if isinstance(chunk, bytes) and (length := len(chunk)) < small_bytes:
            if size + length > max_bytes:
                yield b"".join(run)
                run, size = [], 0
            run.append(chunk)
            size += length
        else:
            if size:
                yield b"".join(run)
                run, size = [], 0
            yield chunk
    if size:
        yield b"".join(run)
