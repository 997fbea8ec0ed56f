"""Portable waiting until sockets are readable or writable.

It uses `poll` where that exists, because `select` fails on Unix for file descriptors from 1024 on. Windows has only
`select`, without that limit. The module `selectors` would choose, too, but its bookkeeping would slow down each push.
"""

import select
from collections.abc import Collection

_HAS_POLL = hasattr(select, "poll")

READ, WRITE = (select.POLLIN, select.POLLOUT) if _HAS_POLL else (1, 4)


def ready_sockets(descriptors: Collection[int], event: int, seconds: float) -> list[int]:
    """Waits up to `seconds` until a socket is ready for `event` (`READ` or `WRITE`) or has failed.

    Returns the descriptors of all ready or failed sockets, or an empty list on timeout.
    """
    if not descriptors:
        return []  # `select` raises an error on Windows
    if _HAS_POLL:
        poller = select.poll()
        for descriptor in descriptors:
            poller.register(descriptor, event)
        return [descriptor for descriptor, _ in poller.poll(1000 * seconds)]
    readers, writers = (descriptors, ()) if event == READ else ((), descriptors)
    readable, writable, failed = select.select(readers, writers, descriptors, seconds)
    return [*{*readable, *writable, *failed}]
