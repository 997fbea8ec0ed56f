"""Steps the wall clock of a Python process. Python imports this file at startup when its folder is on PYTHONPATH.

The file named by CLOCK_STEP_FILE has 8 bytes: the clock's lead in nanoseconds, as a signed number in the machine's byte
order. It can be changed at any time. Linux's time namespaces cannot do this, as they don't shift the wall clock.
"""

import mmap
import os
import time

_real_time_ns = time.time_ns

with open(os.environ["CLOCK_STEP_FILE"], "rb") as _file:
    _step = memoryview(mmap.mmap(_file.fileno(), 8, access=mmap.ACCESS_READ)).cast("q")


def _time_ns() -> int:
    return _real_time_ns() + _step[0]


def _time() -> float:
    return _time_ns() / 1e9


time.time_ns = _time_ns
time.time = _time
