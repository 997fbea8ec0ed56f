"""A wall clock that can be stepped while the process runs."""

import sys
from pathlib import Path

_FOLDER = Path(__file__).parent / "stepped_clock"


class SteppedClock:
    """The wall clock of all Python processes that are started with its `environ`."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.environ = {"PYTHONPATH": str(_FOLDER), "CLOCK_STEP_FILE": str(file)}
        file.write_bytes(bytes(8))

    def set(self, ahead: float) -> None:
        """Set the clock to be this many seconds ahead of the machine's."""
        with self._file.open("r+b", buffering=0) as file:
            file.write(round(ahead * 1e9).to_bytes(8, sys.byteorder, signed=True))
