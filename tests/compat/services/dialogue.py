"""Talks to a program that uses a library.

The program's arguments are the addresses of the pods' servers, such as `127.0.0.1:6379`. It reads lines of two words,
mostly the name of a check and a prefix for its keys, and answers each with one line.
"""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

Ask = Callable[[str, str], str]


@contextmanager
def dialogue(command: Sequence[str], ports: Sequence[int]) -> Iterator[Ask]:
    """Runs a program, and yields a function that sends it two words and returns its answer."""
    addresses = [f"127.0.0.1:{port}" for port in ports]
    with subprocess.Popen([*command, *addresses], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def ask(*words: str) -> str:
            print(*words, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        try:
            yield ask
        finally:
            process.kill()
