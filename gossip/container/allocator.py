"""Tunes how the C library keeps freed memory. Only glibc needs this; elsewhere the settings have no effect."""

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache

MAX_ARENAS = 2
"""Number of heaps that all threads share. By default, glibc gives threads up to eight heaps per core, and memory that
is freed in one heap can't be used in another. Each thread would then keep the memory of its largest request."""

MMAP_BYTES = 2 * 2**20
"""Size from which a block gets pages of its own, which are returned when it is freed. By default, glibc raises this
threshold up to 32 MiB, and large values would then leave holes in the heaps that stay resident."""

REUSED_BYTES = 8 * 2**20
"""The longest result for which `join_next_version` reuses freed memory, and the most that a heap keeps at its end."""

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
"""The numbers of the parameters for `mallopt`, from glibc's `malloc.h`."""

_raised_threshold = threading.Lock()


def configure_allocator() -> None:
    """Sets the thresholds, and `MAX_ARENAS` unless MALLOC_ARENA_MAX is set. Call this before starting threads."""
    _set_parameter(_M_MMAP_THRESHOLD, MMAP_BYTES)
    _set_parameter(_M_TRIM_THRESHOLD, REUSED_BYTES)
    if "MALLOC_ARENA_MAX" not in os.environ:
        _set_parameter(_M_ARENA_MAX, MAX_ARENAS)


def join_next_version(parts: Sequence[bytes | memoryview]) -> bytes:
    """Joins the parts of a changed value, in a heap, where it can reuse the memory of an earlier version.

    Each change of a collection copies it at each node. With pages of its own, each copy would take page faults that
    last about ten times as long as the copying.
    """
    if sum(map(len, parts)) < MMAP_BYTES:
        return b"".join(parts)
    with _raised_threshold:
        _set_parameter(_M_MMAP_THRESHOLD, REUSED_BYTES)
        try:
            return b"".join(parts)
        finally:
            _set_parameter(_M_MMAP_THRESHOLD, MMAP_BYTES)


def release_free_memory() -> None:
    """Returns freed heap memory to the operating system. This takes about 0.1 ms, plus a little per page."""
    _libc_function("malloc_trim", keeps_gil=False)(0)


def _set_parameter(parameter: int, value: int) -> None:
    _libc_function("mallopt", keeps_gil=True)(parameter, value)  # getting the GIL back would take longer than the call


@cache
def _libc_function(name: str, keeps_gil: bool) -> Callable[..., object]:
    """Returns a function of the C library that takes integers. It does nothing without ctypes, or in another libc."""
    with suppress(ImportError, OSError, TypeError, AttributeError):
        import ctypes

        function = getattr((ctypes.PyDLL if keeps_gil else ctypes.CDLL)(None), name)
        return lambda *args: function(*map(ctypes.c_ssize_t, args))
    return lambda *_: None
