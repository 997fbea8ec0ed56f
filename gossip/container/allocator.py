"""Keeps the C library from holding on to freed memory. Only glibc needs this; elsewhere the functions do nothing."""

import os
from contextlib import suppress

MAX_ARENAS = 2
"""Number of heaps that all threads share. By default, glibc gives threads up to eight heaps per core, and memory that
is freed in one heap can't be used in another. Each worker thread would then keep the memory of its largest request."""

MMAP_BYTES = 2 * 2**20
"""Size from which a block gets pages of its own, which are returned when it is freed. By default, glibc raises this
threshold up to 32 MiB, and large values would then leave holes in the heaps that stay resident."""

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
"""The numbers of the parameters for `mallopt`, from glibc's `malloc.h`."""


def configure_allocator() -> None:
    """Sets `MMAP_BYTES`, and `MAX_ARENAS` unless MALLOC_ARENA_MAX is set. Call this before starting threads."""
    _call_libc("mallopt", _M_MMAP_THRESHOLD, MMAP_BYTES)
    _call_libc("mallopt", _M_TRIM_THRESHOLD, 2 * MMAP_BYTES)  # the ratio that glibc keeps while it adapts them itself
    if "MALLOC_ARENA_MAX" not in os.environ:
        _call_libc("mallopt", _M_ARENA_MAX, MAX_ARENAS)


def release_free_memory() -> None:
    """Returns freed heap memory to the operating system. This takes about 0.1 ms, plus a little per page."""
    _call_libc("malloc_trim", 0)


def _call_libc(function: str, *args: int) -> None:
    with suppress(ImportError, OSError, TypeError, AttributeError):  # no ctypes, or a C library without this function
        import ctypes

        getattr(ctypes.CDLL(None), function)(*map(ctypes.c_ssize_t, args))
