"""An application that uses its map all the time, and notes what it sees. It runs in each pod, beside Gossipcar.

- Every `PAUSE` seconds, it writes a key, and waits until other pods have it (`WAIT`). With `all`, the next request
  goes to any pod and must find the key there, like the session of a user who has just logged in.
- It reads keys that were there before (`old-0` to `old-99`), all of them first, then one after each write.
- With `WAIT=redis`, it writes sessions on the Redis port instead, and all pods race for a new lock in each tick.
- After SIGTERM, it goes on for `SHUTDOWN_SECONDS`.

It sends its notes to `notebook`, because its own output would be lost with its machine. Each is a line: the pod, the
method, the key, the status, and the milliseconds that the request took. `python -c PROGRAM notebook` starts the
notebook, which prints the lines. This file needs only the standard library.
"""

import itertools
import os
import queue
import random
import signal
import socket
import sys
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

OLD_KEYS = [f"old-{number}" for number in range(100)]
POD = socket.gethostname()
PORT = 8000
TICK_SECONDS = 0.25


def request(method, target, host="localhost", port=80):
    """Return the status of the response, or the name of the error."""
    connection = HTTPConnection(host, port, timeout=15)
    try:
        connection.request(method, target, body=b"1" if method == "PUT" else None)
        response = connection.getresponse()
        response.read()
        return response.status
    except (OSError, HTTPException) as error:
        return type(error).__name__
    finally:
        connection.close()


class Page(BaseHTTPRequestHandler):
    """Answers a request of any pod with what this pod's map says."""

    def do_GET(self):
        status = request("GET", self.path)
        self.send_response(status if isinstance(status, int) else 502)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *args):
        pass


class Server(ThreadingHTTPServer):
    daemon_threads = True


def keep_notebook():
    with socket.create_server(("", PORT), backlog=100) as server:
        while True:
            connection, _ = server.accept()
            threading.Thread(target=print_notes, args=(connection,), daemon=True).start()


def print_notes(connection):
    with connection, connection.makefile("r") as lines:
        for line in lines:
            print(line, end="", flush=True)


def send_notes(notes):
    """Send each note until None comes."""
    while True:
        try:
            with socket.create_connection(("notebook", PORT), timeout=5) as connection:
                while line := notes.get():
                    connection.sendall(f"{line}\n".encode())
                return
        except OSError:
            time.sleep(0.1)


def use_map(notes, stopping):
    def noted(method, key, parameters="", *server):
        start = time.monotonic()
        status = request(method, f"/map?k={key}{parameters}", *server)
        notes.put(f"{POD} {method} {key} {status} {(time.monotonic() - start) * 1000:.0f}")
        return status

    for key in OLD_KEYS:
        noted("GET", key)
    if os.environ["WAIT"] == "redis":
        race_for_locks(notes, stopping)
        return
    wait, pause = os.environ["WAIT"], float(os.environ["PAUSE"])
    for number in itertools.count():
        key = f"{POD}/{number}"
        if noted("PUT", key, f"&wait={wait}&timeout=10") == 201 and wait == "all":
            noted("GET", key, "", "shop", PORT)
        noted("GET", random.choice(OLD_KEYS))
        if stopping.wait(pause):
            return


def race_for_locks(notes, stopping):
    """Notes a lock that this pod has won, and a stored session, with the status 201; a lost race with 200."""
    connection = socket.create_connection(("localhost", 6379), timeout=15)
    replies = connection.makefile("rb")

    def noted(method, key, options):
        start = time.monotonic()
        connection.sendall(f"SET {key} {POD} EX 3600 {options}\r\n".encode())
        reply = replies.readline().decode().partition(" ")[0].strip()
        status = {"+OK": 201, "$-1": 200}.get(reply, reply or "closed")
        notes.put(f"{POD} {method} {key} {status} {(time.monotonic() - start) * 1000:.0f}")

    for age in range(1, 80):  # the pods before this one may hold these
        noted("LOCK", f"lock/{int(time.time() / TICK_SECONDS) - age}", "NX")
    while not stopping.wait(-time.time() % TICK_SECONDS):
        tick = round(time.time() / TICK_SECONDS)
        noted("LOCK", f"lock/{tick}", "NX")
        noted("PUT", f"{POD}/{tick}", "")


def main():
    notes, stopping = queue.SimpleQueue(), threading.Event()
    shutdown = threading.Timer(float(os.environ.get("SHUTDOWN_SECONDS", "0")), stopping.set)
    signal.signal(signal.SIGTERM, lambda *_: shutdown.is_alive() or stopping.is_set() or shutdown.start())
    threading.Thread(target=Server(("", PORT), Page).serve_forever, daemon=True).start()
    sending = threading.Thread(target=send_notes, args=(notes,), daemon=True)
    sending.start()
    use_map(notes, stopping)
    if os.environ["WAIT"] != "redis":
        time.sleep(2)  # until all machines know that this pod is about to end, others send requests to it
    notes.put(None)
    sending.join(5)


if __name__ == "__main__":
    keep_notebook() if sys.argv[1:] == ["notebook"] else main()
