"""Keeps the C library from holding on to freed memory. Only glibc needs this; elsewhere the functions do nothing."""

import os
from contextlib import suppress

MAX_ARENAS = 2
"""Number of heaps that all threads share. By default, glibc gives threads up to eight heaps per core, and memory that
is freed in one heap can't be used in another. Each worker thread would then keep the memory of its largest request."""

_M_ARENA_MAX = -8
"""The number of the parameter for `mallopt`, from glibc's `malloc.h`."""


def limit_arenas() -> None:
    """Limits the process to `MAX_ARENAS` heaps, unless MALLOC_ARENA_MAX is set. Call this before starting threads."""
    if "MALLOC_ARENA_MAX" not in os.environ:
        _call_libc("mallopt", _M_ARENA_MAX, MAX_ARENAS)


def release_free_memory() -> None:
    """Returns freed heap memory to the operating system. This takes about 0.1 ms, plus a little per page."""
    _call_libc("malloc_trim", 0)


def _call_libc(function: str, *args: int) -> None:
    with suppress(ImportError, OSError, TypeError, AttributeError):  # no ctypes, or a C library without this function
        import ctypes

        getattr(ctypes.CDLL(None), function)(*map(ctypes.c_ssize_t, args))
