"""Finds and reads the files of this process's cgroups, in cgroup v2 or v1."""

import os
from contextlib import suppress

OWN_CGROUPS_FILE, CGROUP_ROOT = "/proc/self/cgroup", "/sys/fs/cgroup"


def find_files(controller: str, v2_name: str, v1_name: str) -> list[str]:
    """Returns the paths of a controller's file in this process's cgroup, and then in its ancestors, where it exists.

    A container often sees its own cgroup as the root, although its path in `OWN_CGROUPS_FILE` is longer.
    """
    files = []
    with suppress(OSError, ValueError), open(OWN_CGROUPS_FILE, encoding="utf-8") as lines:
        for line in lines:
            _, controllers, path = line.rstrip("\n").split(":", 2)
            if not controllers:
                folder, name = CGROUP_ROOT, v2_name
            elif controller in controllers.split(","):
                folder, name = os.path.join(CGROUP_ROOT, controller), v1_name
            else:
                continue
            parts = [*filter(None, path.split("/"))]
            files += [os.path.join(folder, *parts[:depth], name) for depth in range(len(parts), -1, -1)]
    return [*filter(os.path.exists, files)]


def read_words(path: str) -> list[str]:
    """Returns the words in a cgroup's file; none if it can't be read."""
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read().split()
    except OSError:
        return []
