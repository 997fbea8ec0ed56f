"""An application with open websockets. It runs in each pod, beside Gossipcar.

Each pod publishes a numbered message every 50 ms, and sends those of all pods to its websockets. `python -c PROGRAM
browsers` opens websockets to any pods, again and again, and prints what they get. Each line has the milliseconds since
the start, the number of the websocket, and a message; or `opened` and `closed`.
"""

import itertools
import signal
import socket
import sys
import threading
import time
from base64 import b64encode
from collections import defaultdict
from hashlib import sha1
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from gossip.client import Client

BROWSERS = 6
PORT = 8000

# The application


class Page(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        """Accept a websocket (RFC 6455), and send each message as a frame. All are short."""
        with Client("http://localhost").subscribe("chat") as messages:
            proof = sha1(f"{self.headers['Sec-WebSocket-Key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
            self.send_response(101)
            self.send_header("Connection", "Upgrade")
            self.send_header("Upgrade", "websocket")
            self.send_header("Sec-WebSocket-Accept", b64encode(proof).decode())
            self.end_headers()
            for message in messages:
                self.wfile.write(b"\x81%c%b" % (len(message.data), message.data))

    def log_message(self, *args):
        pass


class Server(ThreadingHTTPServer):
    daemon_threads = True


def publish():
    with Client("http://localhost") as client:
        for number in itertools.count():
            client.publish("chat", f"{socket.gethostname()} {number}".encode())
            time.sleep(0.05)


# Its users


def browse(number, started):
    """Open one websocket after the other, and print what they get."""

    def say(text):
        sys.stdout.write(f"{(time.monotonic() - started) * 1000:.0f} {number} {text}\n")  # in one piece, unlike `print`
        sys.stdout.flush()

    while True:
        try:
            with (
                socket.create_connection(("shop", PORT), timeout=5) as connection,
                connection.makefile("rb") as received,
            ):
                connection.sendall(
                    b"GET / HTTP/1.1\r\nHost: shop\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: c2hvcHBpbmcgYWxsIGRheSE=\r\n\r\n"
                )
                if b" 101 " not in received.readline():
                    raise OSError("refused")
                while received.readline() != b"\r\n":
                    pass
                say("opened")
                while head := received.read(2):
                    say(received.read(head[1]).decode())
        except OSError:
            pass
        say("closed")
        time.sleep(0.2)


# What the tests check


def missed_messages(log):
    """Return what a browser did not get, although its websocket was open a second before and after others got it.

    Numbers that nobody got are missed, too, unless no websocket was open: all browsers can be at the pod that stops.
    """
    opened, closed, first, got = {}, {}, {}, defaultdict(set)
    turns, nobody_listens_at = defaultdict(int), []
    for line in log.splitlines():
        at, browser, *message = line.split()
        at, socket_name = int(at), (browser, turns[browser])
        if message == ["opened"]:
            opened[socket_name] = at
        elif message == ["closed"]:
            closed[socket_name] = at
            turns[browser] += 1
            if opened.keys() <= closed.keys():
                nobody_listens_at.append(at)
        else:
            pod, number = message
            first.setdefault((pod, int(number)), at)
            got[socket_name].add((pod, int(number)))
    end = max(first.values())
    missed = [
        (socket_name, message)
        for socket_name, since in opened.items()
        for message, at in first.items()
        if since + 1000 < at < closed.get(socket_name, end) - 1000 and message not in got[socket_name]
    ]
    for pod in {pod for pod, _ in first}:
        for before, after in itertools.pairwise(sorted(number for name, number in first if name == pod)):
            if not any(first[pod, before] <= at <= first[pod, after] for at in nobody_listens_at):
                missed += [("everybody", (pod, number)) for number in range(before + 1, after)]
    return missed


if __name__ == "__main__":
    if sys.argv[1:] == ["browsers"]:
        for number in range(1, BROWSERS):
            threading.Thread(target=browse, args=(number, time.monotonic())).start()
        browse(BROWSERS, time.monotonic())
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 of a container would ignore it
    threading.Thread(target=Server(("", PORT), Page).serve_forever, daemon=True).start()
    publish()
