"""Connects two links of a network so that each packet takes some time from one to the other.

    python distance.py NEAR FAR SECONDS

It creates the tap devices NEAR and FAR, prints a line, and carries the packets between them until it is killed.
`tc netem` would delay packets, too, but not every kernel has it.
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
    """Start the threads for one direction."""
    frames: SimpleQueue[tuple[float, bytes]] = SimpleQueue()

    def receive() -> None:
        while True:
            try:
                frame = os.read(source, _LONGEST_FRAME)
            except OSError:  # the link is not up yet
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
                pass  # the packet is lost

    for act in (receive, send):
        threading.Thread(target=act).start()


if __name__ == "__main__":
    near, far = map(open_tap, sys.argv[1:3])
    carry(near, far, float(sys.argv[3]))
    carry(far, near, float(sys.argv[3]))
    print("ready", flush=True)
