"""Adds network latency for tests: forwards packets between two tap devices, after a delay.

Usage: `python distance.py NEAR FAR SECONDS`. The script creates the tap devices NEAR and FAR, prints a line when it is
ready, and forwards packets until it is killed. While SIGSTOP pauses it, the packets queue up. It replaces `tc netem`,
which not every kernel has.
"""

import fcntl
import os
import struct
import sys
import threading
import time
from queue import SimpleQueue

_TUNSETIFF = 0x400454CA
_IFF_TAP, _IFF_NO_PI = 0x0002, 0x1000
_LONGEST_FRAME = 2**16


def open_tap(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", name.encode(), _IFF_TAP | _IFF_NO_PI))
    return device


def carry(source: int, target: int, seconds: float) -> None:
    """Starts two threads that forward each frame from the tap device `source` to `target`, delayed by `seconds`."""
    frames: SimpleQueue[tuple[float, bytes]] = SimpleQueue()

    def receive() -> None:
        while True:
            try:
                frame = os.read(source, _LONGEST_FRAME)
            except OSError:
                # Reading from a tap device fails until its link is up, so retry.
                time.sleep(0.01)
            else:
                frames.put((time.monotonic() + seconds, frame))

    def send() -> None:
        while True:
            due, frame = frames.get()
            time.sleep(max(0.0, due - time.monotonic()))
            try:
                os.write(target, frame)
            except OSError:
                pass  # A frame that cannot be written is dropped, like a packet lost on a real network.

    for act in (receive, send):
        threading.Thread(target=act).start()


if __name__ == "__main__":
    near, far = map(open_tap, sys.argv[1:3])
    carry(near, far, float(sys.argv[3]))
    carry(far, near, float(sys.argv[3]))
    print("ready", flush=True)
