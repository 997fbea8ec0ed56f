"""The memory and CPU time of a process. Linux only, as it reads /proc."""

import os
import re
from pathlib import Path

KIB, MIB = 2**10, 2**20


def resident(pid: int | str = "self") -> int:
    """Returns the resident memory (RSS) of a process, in bytes."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def peak_memory(pid: int) -> int:
    """Returns the peak resident memory of a process, in bytes."""
    kib = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert kib
    return int(kib[1]) * KIB


def page_faults(pid: int) -> int:
    """Returns the number of minor page faults of a process: one for each new page that it has touched."""
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[7])


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time, user plus system, that a process has used, in seconds."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
