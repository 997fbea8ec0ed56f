"""Fork safety for the client: keeps sockets, locks and threads separate for each process.

A forked child can't use its parent's resources. On a shared socket, each process would read parts of the other's
responses. A lock may be held by a thread that exists only in the parent, and background threads don't survive a fork.
So the client keeps each such resource in a `PerProcess`.
"""

import os
import threading
from collections.abc import Callable
from typing import Any, override

_locks: dict[int, Any] = {}
"""By process ID, the lock that `PerProcess` holds while it creates a value. A forked child never uses its parent's
lock."""


class PerProcess[T]:
    """Holds a separate, lazily created value for each process, as `threading.local` does for each thread.

    A forked child never touches the value that it inherited, because closing that value could disturb the parent. A
    pickled copy holds no values.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[Any, T] = {}

    def get(self) -> T:
        """Returns the calling process's own instance of the resource, such as a lock. Creates it on first use."""
        owner = self._owner()
        if owner not in self._values:
            with _locks.setdefault(os.getpid(), threading.RLock()):
                if owner not in self._values:
                    self._values[owner] = self._create()
        return self._values[owner]

    def peek(self) -> T | None:
        """Returns the calling process's own instance of the resource, or None if it has none. Creates none."""
        return self._values.get(self._owner())

    def set(self, value: T) -> None:
        """Replaces the calling process's own instance of the resource, such as a connection, by `value`."""
        self._values[self._owner()] = value

    def _owner(self) -> object:
        """Returns the process ID, the dict key under which each process keeps its own sockets, locks or threads."""
        # Read the PID on each access, because uWSGI forks without running the hooks of `os.register_at_fork`.
        return os.getpid()

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._create,)
