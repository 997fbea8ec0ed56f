"""Runs a command beside three local nodes, of which the first is its sidecar: python3 examples/run.py COMMAND...

The command gets the sidecar's address in GOSSIPCAR_URL, and its own port in PORT. PORT defaults to 8000, and the
nodes take the next three ports. Enter restarts the sidecar, and Ctrl-C stops everything.
"""

import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NoReturn

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))  # so that it runs in a clone, without an install

from gossip.cli.demo.nodes import ENDED, UP, DemoNode
from gossip.client.ports import free_ports

OUTAGE_SECONDS = 3


def fail(reason: str) -> NoReturn:
    sys.exit(f"run.py: {reason}")


def choose_port() -> int:
    """Returns the command's port. Ends the program unless that port and the next three are free."""
    text = os.environ.get("PORT", "8000")
    if not (text.isdecimal() and 0 < int(text) <= 65532):
        fail(f"PORT is a number from 1 to 65532, not {text!r}")
    for port in range(int(text), int(text) + 4):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                fail(f"port {port} is in use; stop its program, or set PORT to the first of four free ports")
    return int(text)


def make_nodes(port: int) -> list[DemoNode]:
    """Returns three nodes that have not started, with the HTTP ports after `port`."""
    other_ports = free_ports(9)
    ports = [(port + number, *other_ports[number - 1 :: 3]) for number in (1, 2, 3)]
    peers = ",".join(f"127.0.0.1:{peer_port}" for *_, peer_port in ports)
    return [DemoNode(number, own, peers, f"example-{os.getpid()}") for number, own in enumerate(ports, 1)]


def wait_until_up(node: DemoNode) -> None:
    while node.state != UP:
        if node.state == ENDED:
            fail(f"node {node.number} did not start: {node.last_log_line}")
        time.sleep(0.1)
        node.refresh()


def restart_on_enter(sidecar: DemoNode) -> None:
    # Not with `sys.stdin`, whose lock a daemon thread must not hold at exit.
    while os.read(0, 1024):
        sidecar.kill()
        print(f"The sidecar is killed, and starts again in {OUTAGE_SECONDS} s.", flush=True)
        time.sleep(OUTAGE_SECONDS)
        sidecar.start()


def stop(process: subprocess.Popen[bytes]) -> None:
    """Kills the command and its children: `go run`, for example, runs the service as a child."""
    if hasattr(os, "killpg"):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    elif process.poll() is None:  # Windows
        kill_tree = ["taskkill", "/F", "/T", "/PID", str(process.pid)]
        subprocess.run(kill_tree, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False)
        process.kill()  # so that the wait ends even if taskkill has failed
    process.wait()


def main(command: list[str]) -> int:
    if not command or command[0].startswith("-"):
        sys.exit(__doc__)
    port = choose_port()
    nodes = make_nodes(port)
    with ExitStack() as stack:
        for node in nodes:
            node.start()
            stack.callback(node.kill)
        for node in nodes:
            wait_until_up(node)
        print(f"The sidecar is at {nodes[0].url}, and its peers are at {nodes[1].url} and {nodes[2].url}.")
        print("Enter restarts the sidecar. Ctrl-C stops everything.", flush=True)
        environ = {**os.environ, "GOSSIPCAR_URL": nodes[0].url, "PORT": str(port)}
        try:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environ, start_new_session=True)
        except OSError as error:
            fail(f"can't run {command[0]}: {error.strerror}")
        stack.callback(stop, process)
        threading.Thread(target=restart_on_enter, args=[nodes[0]], daemon=True).start()
        while process.poll() is None:  # on Windows, Ctrl-C doesn't interrupt `process.wait()`
            time.sleep(0.1)
        return process.returncode


if __name__ == "__main__":
    for name in ("SIGINT", "SIGTERM", "SIGHUP"):
        if hasattr(signal, name):  # Windows has no SIGHUP
            signal.signal(getattr(signal, name), lambda *_: sys.exit(0))
    sys.exit(main(sys.argv[1:]))
