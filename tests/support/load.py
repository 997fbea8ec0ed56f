"""Clients that put an HTTP load on real nodes."""

import socket
import threading
import time
from collections import Counter

from tests.support.nodes import RunningNode


class Client:
    """A minimal HTTP client with one connection, so that the client's own CPU time barely affects a measurement."""

    def __init__(self, node: RunningNode) -> None:
        self._socket = socket.create_connection(("127.0.0.1", node.client_port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def put(self, key: str, value: str) -> bool:
        """Writes a key, and returns whether the node answered with a success status."""
        head = f"PUT /map?k={key} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(value)}\r\n\r\n"
        return self._send(head + value)[9:11] == b"20"

    def get(self, key: str) -> bytes:
        """Returns the value of a key, or empty bytes if the key is absent."""
        response = self._send(f"GET /map?k={key} HTTP/1.1\r\nHost: localhost\r\n\r\n")
        return response.partition(b"=")[2].rstrip(b"\n") if response[9:12] == b"200" else b""

    def delete(self, key: str) -> bool:
        """Deletes a key, and returns whether the node had it."""
        return self._send(f"DELETE /map?k={key} HTTP/1.1\r\nHost: localhost\r\n\r\n")[9:12] == b"204"

    def limit(self, key: str, quota: int, seconds: int) -> bool:
        """Sends one request to the rate limiter (`quota` per `seconds`), and returns whether it was allowed."""
        target = f"/limit?k={key}&max={quota}&per={seconds}"
        response = self._send(f"POST {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
        return response[9:12] == b"200"

    def _send(self, request: str) -> bytes:
        self._socket.sendall(request.encode())
        return self._socket.recv(65536)


def allowed_by_window(clients: list[Client], quota: int, seconds: int, load: float, windows: int) -> list[int]:
    """Sends requests at `load` times a rate limit's quota. Returns the number allowed in each of `windows` windows.

    Each window lasts `seconds`. The run starts at the next window boundary.
    """
    start = (time.time() // seconds + 1) * seconds
    allowed = [Counter[int]() for _ in clients]
    pause = seconds * len(clients) / (load * quota)

    def run(client: Client, counts: Counter[int], due: float) -> None:
        while (now := time.time()) < start + windows * seconds:
            if now < due:
                time.sleep(due - now)
                continue
            due += pause
            if client.limit("key", quota, seconds):
                counts[int((now - start) // seconds)] += 1

    threads = [
        threading.Thread(target=run, args=(client, counts, start + pause * number / len(clients)))
        for number, (client, counts) in enumerate(zip(clients, allowed, strict=True))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    total = sum(allowed, Counter[int]())
    return [total[window] for window in range(windows)]
