"""An application that uses its map all the time, and notes what it sees. It runs in each pod, beside Gossipcar.

- Every `PAUSE` seconds, it writes a key, and waits until other pods have it (`WAIT`). With `all`, the next request
  goes to any pod and must find the key there, like the session of a user who has just logged in.
- It reads keys that were there before (`old-0` to `old-99`), all of them first, then one after each write.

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
    wait, pause = os.environ["WAIT"], float(os.environ["PAUSE"])
    for number in itertools.count():
        key = f"{POD}/{number}"
        if noted("PUT", key, f"&wait={wait}&timeout=10") == 201 and wait == "all":
            noted("GET", key, "", "shop", PORT)
        noted("GET", random.choice(OLD_KEYS))
        if stopping.wait(pause):
            return


def main():
    notes, stopping = queue.SimpleQueue(), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    threading.Thread(target=Server(("", PORT), Page).serve_forever, daemon=True).start()
    sending = threading.Thread(target=send_notes, args=(notes,), daemon=True)
    sending.start()
    use_map(notes, stopping)
    time.sleep(2)  # until all machines know that this pod is about to end, others send requests to it
    notes.put(None)
    sending.join(5)


if __name__ == "__main__":
    keep_notebook() if sys.argv[1:] == ["notebook"] else main()
