"""Keeps a slow request from delaying the other clients of its port.

Each port serves its short requests on one thread, because a switch to another thread takes longer than most of them.
So a handler must call `about_to_block` before it waits, or computes for more than about a millisecond. After that call:

- An HTTP request goes on, on the same thread. Another thread serves the port (`gossip.net.http.waiting_room`).
- A Redis or memcached command leaves its event loop, and runs again from its start on a worker thread.

Invariant: on an event loop, a command calls `about_to_block` before it has changed anything.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gossip.net.errors import NeedsThread
from gossip.net.wake_ups import send_wake_ups


class _ThreadState(threading.local):
    may_block = True
    before_blocking: Callable[[], object] | None = None


_thread = _ThreadState()


def may_block() -> bool:
    """Whether the calling thread may wait, or work for more than about a millisecond."""
    return _thread.may_block


def about_to_block() -> None:
    """Lets other threads take over the work that waits for the calling thread. On an event loop, raises NeedsThread."""
    if not _thread.may_block:
        raise NeedsThread
    send_wake_ups()
    if callback := _thread.before_blocking:
        callback()


def give_way() -> None:
    """Calls `about_to_block`, except on an event loop. For work that has begun, and so can't run again."""
    if _thread.may_block:
        about_to_block()


def call_before_blocking(callback: Callable[[], object]) -> None:
    """Makes the calling thread's `about_to_block` call `callback` from now on."""
    _thread.before_blocking = callback


@contextmanager
def blocking_allowed(is_allowed: bool) -> Iterator[None]:
    """Sets whether the calling thread may block during the `with` block. Outside of any such block, it may."""
    before, _thread.may_block = _thread.may_block, is_allowed
    try:
        yield
    finally:
        _thread.may_block = before
