"""Keeps the C library from holding on to freed memory. Only glibc needs this; elsewhere the functions do nothing."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache

MAX_ARENAS = 2
"""Number of heaps that all threads share. By default, glibc gives threads up to eight heaps per core, and memory that
is freed in one heap can't be used in another. Each worker thread would then keep the memory of its largest request."""

MMAP_BYTES = 4 * 2**20
"""Size from which a block gets pages of its own, which are returned when it is freed. By default, glibc raises this
threshold up to 32 MiB, and large values would then leave holes in the heaps that stay resident.

New pages make a copy several times as slow, and each change of a collection makes a copy at each node. So this is also
the practical limit of a collection. The price is about 35 MiB of holes in a map full of 2 to 4 MiB values.
"""

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
"""The numbers of the parameters for `mallopt`, from glibc's `malloc.h`."""

REUSED_BYTES = 9 * 2**20
"""Replaces `MMAP_BYTES` within `reusing_large_blocks`. It covers the values of `MAX_VALUE_BYTES=8Mi`."""

_reuse_lock = threading.Lock()
_reusing_threads = 0


def configure_allocator() -> None:
    """Sets `MMAP_BYTES`, and `MAX_ARENAS` unless MALLOC_ARENA_MAX is set. Call this before starting threads."""
    _set_thresholds(MMAP_BYTES)
    if "MALLOC_ARENA_MAX" not in os.environ:
        _call_libc("mallopt", _M_ARENA_MAX, MAX_ARENAS)


@contextmanager
def reusing_large_blocks() -> Iterator[None]:
    """Lets the process reuse freed blocks of up to `REUSED_BYTES` while any thread is within the `with` block.

    It is for work that copies a large value again and again. Each copy would otherwise get new pages, and their page
    faults take about ten times as long as the copying.
    """
    _count_reusing_threads(1)
    try:
        yield
    finally:
        _count_reusing_threads(-1)


def _count_reusing_threads(change: int) -> None:
    global _reusing_threads
    with _reuse_lock:
        _reusing_threads += change
        _set_thresholds(REUSED_BYTES if _reusing_threads else MMAP_BYTES)


def _set_thresholds(mmap_bytes: int) -> None:
    _call_libc("mallopt", _M_MMAP_THRESHOLD, mmap_bytes)
    _call_libc("mallopt", _M_TRIM_THRESHOLD, 2 * mmap_bytes)  # the ratio that glibc keeps while it adapts them itself


def release_free_memory() -> None:
    """Returns freed heap memory to the operating system. This takes about 0.1 ms, plus a little per page."""
    _call_libc("malloc_trim", 0)


def _call_libc(function: str, *args: int) -> None:
    if call := _find_in_libc(function):
        call(*args)


@cache
def _find_in_libc(function: str) -> Callable[..., object] | None:
    """Returns a function of the C library; None without ctypes, or if the library lacks it."""
    with suppress(ImportError, OSError, TypeError, AttributeError):
        import ctypes

        call = getattr(ctypes.CDLL(None), function)
        return lambda *args: call(*map(ctypes.c_ssize_t, args))
    return None
