"""Receives a message body of known length, without holding it twice."""

import io
from collections.abc import Callable


def receive_body(beginning: bytes, length: int, receive_into: Callable[[memoryview], int]) -> bytes:
    """Returns `length` bytes: `beginning`, and then what `receive_into` delivers.

    `receive_into` gets a view of the missing part. It fills at least one byte and returns their number, or it raises.
    """
    # A list of small chunks would take many times the memory, and a bytearray would have to be copied at the end.
    body = io.BytesIO(bytes(length))
    filled = body.write(beginning)
    while filled < length:
        # A view that lived on in an error's traceback would make the garbage collector print a BufferError.
        with body.getbuffer()[filled:] as missing:
            filled += receive_into(missing)
    return body.getvalue()
