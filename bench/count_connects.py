"""Runs a Python script, and appends one byte to a tally file for each TCP connection that the script opens.

    python count_connects.py TALLY_FILE SCRIPT [ARGUMENT ...]

`python -m bench scale` starts its writing node this way, and reads the size of the tally file.
"""

import os
import runpy
import socket
import sys
from typing import Any


def main() -> None:
    _, tally_path, script, *arguments = sys.argv
    tally = os.open(tally_path, os.O_WRONLY | os.O_APPEND)

    def count(event: str, details: tuple[Any, ...]) -> None:
        if event == "socket.connect" and details[0].type == socket.SOCK_STREAM:
            os.write(tally, b".")

    sys.addaudithook(count)
    sys.argv = [script, *arguments]
    sys.path[0] = os.path.dirname(script)  # The script imports packages from its own folder.
    runpy.run_path(script, run_name="__main__")


if __name__ == "__main__":
    main()
