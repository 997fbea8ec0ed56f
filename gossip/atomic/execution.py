"""The execution of a command on its draft, which may go on in another thread while its coordinator renews the lease."""

from collections.abc import Callable


class Execution[T]:
    """One call of a command. Calling this object makes that call; any thread may ask for the outcome."""

    def __init__(self, command: Callable[[], T], is_slow: bool = False) -> None:
        self._command = command
        self.is_slow = is_slow
        """Whether the call needs a thread of its own, whatever its group."""
        self.on_done: Callable[[], object] | None = None
        """Is called on the command's thread, after `is_done` is set."""
        self.is_done = False
        self.result: T | None = None
        self.error: Exception | None = None

    def __call__(self) -> None:
        try:
            self.result = self._command()
        except Exception as error:
            self.error = error
        self.is_done = True
        if self.on_done:
            self.on_done()
