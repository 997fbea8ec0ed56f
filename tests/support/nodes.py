"""Real nodes for tests: `gossipcar.py` processes on free ports."""

import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType

import requests

from gossip.client.results import parse_stats

ROOT = Path(__file__).parents[2]
START_SECONDS = 60.0
"""A node that has not printed its addresses within this time is killed, and its test fails."""

_ENVIRON = {"PATH": "/usr/bin:/bin"} | {name: os.environ[name] for name in ["SYSTEMROOT"] if name in os.environ}
"""The environment of each node. On Windows, sockets need SYSTEMROOT."""

_URL = re.compile(r"\w+://(\S+):(\d+)")


def wait_until(
    condition: Callable[[], object], seconds: float = 30.0, what: str = "the condition", pause: float = 0.02
) -> None:
    """Poll until the condition is true, with pauses of at least `pause`. Fail after this many seconds."""
    started = time.perf_counter()  # tests may replace `time.monotonic`
    while not condition():
        waited = time.perf_counter() - started
        assert waited < seconds, f"waited {seconds:g} s for {what}"
        time.sleep(max(pause, min(waited / 20, 0.25)))  # a long wait leaves the processor to other tests


class RunningNode:
    """A node in its own process. A context manager: leaving it kills the process."""

    def __init__(
        self,
        *flags: str,
        environ: Mapping[str, str] | None = None,
        python_flags: Sequence[str] = (),
        prefix: Sequence[str] = (),
        client_port: int = 0,
        peer_port: int = 0,
        root: Path = ROOT,
    ) -> None:
        """Start the node and wait until it has printed its addresses.

        `prefix` goes before the command, such as `ip netns exec NAME`. `root` is the folder with the code.
        """
        command = [*prefix, sys.executable, *python_flags, str(root / "gossipcar.py")]
        command += [f"--client-port={client_port}", f"--peer-port={peer_port}", *flags]
        self._log = tempfile.NamedTemporaryFile()  # noqa: SIM115
        self.process = subprocess.Popen(
            command,
            stdout=subprocess.PIPE,
            stderr=self._log,
            text=True,
            env={**_ENVIRON, **(environ or {})},
        )
        timer = threading.Timer(START_SECONDS, self.process.kill)
        timer.start()
        try:
            has_health_port = any(flag.startswith(("--peer-tls-cert", "--health-port")) for flag in flags)
            has_memcached_port = any(flag.startswith("--memcached-port") for flag in flags)
            has_redis_port = any(flag.startswith("--redis-port") for flag in flags)
            count = 2 + has_health_port + has_memcached_port + has_redis_port
            self.lines = [self._read_line() for _ in range(count)]
        except BaseException:
            self.kill()
            raise
        finally:
            timer.cancel()
        self.client_port = self._port(self.lines[0])
        self.peer_port = self._port(self.lines[1])
        self.url = f"http://127.0.0.1:{self.client_port}"
        self.peer_url = f"http://127.0.0.1:{self.peer_port}"
        self.health_url = f"http://127.0.0.1:{self._port(self.lines[1 + has_health_port])}"
        self.memcached_port = self._port(self.lines[2 + has_health_port]) if has_memcached_port else 0
        self.redis_port = self._port(self.lines[-1]) if has_redis_port else 0

    def _read_line(self) -> str:
        assert self.process.stdout
        line = self.process.stdout.readline()
        assert line, f"the node ended: {self.log}"
        return line.rstrip("\n")

    @staticmethod
    def _port(line: str) -> int:
        match = _URL.search(line)
        assert match, line
        return int(match[2])

    def __enter__(self) -> RunningNode:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()

    @property
    def log(self) -> str:
        """Everything that the node has logged so far."""
        # Open the file again, because the node shares the position of `_log`. Windows allows that with O_TEMPORARY.
        with open(os.open(self._log.name, os.O_RDONLY | getattr(os, "O_TEMPORARY", 0)), "rb") as log:
            return log.read().decode()

    def kill(self) -> None:
        """Kill the node with SIGKILL."""
        self.process.kill()
        self.process.wait()
        if self.process.stdout:
            self.process.stdout.close()

    def is_ready(self) -> bool:
        return requests.get(f"{self.health_url}/readyz", timeout=10).ok

    def put(self, key: str, value: bytes) -> int:
        return requests.put(f"{self.url}/map", params={"k": key}, data=value, timeout=10).status_code

    def get(self, *keys: str) -> bytes | None:
        """Return the lines of the keys that exist, or None if none does."""
        response = requests.get(f"{self.url}/map", params=[("k", key) for key in keys], timeout=10)
        return response.content if response.status_code == 200 else None

    def stats(self) -> dict[str, str]:
        return parse_stats(requests.get(f"{self.url}/stats", timeout=10).text)
