"""Makes Linux behave like macOS where the two are known to differ, in this process and all that it starts.

Python imports this file at startup when its folder is on PYTHONPATH. It doesn't imitate the numbers of errors, TCP's
buffers or the file system. The limit of 256 open files is left to the shell (`.ci/run`).
"""

import errno
import importlib
import os
import re
import select
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

_OURS = tuple(str(Path(__file__).parents[3] / folder) for folder in ("gossip", "tests"))
_LACKING = {
    os: r"sched_[gs]et(affinity|param|scheduler)|pipe2|eventfd|memfd_create|pidfd_open|splice|fdatasync|O_TMPFILE",
    socket: r"MSG_MORE|SO_PEERCRED|TCP_(CORK|DEFER_ACCEPT|INFO|KEEPIDLE|QUICKACK|USER_TIMEOUT)",
    select: r"epoll|EPOLL\w+|POLLRDHUP",
}
_MAX_BACKLOG = 128
_SOCKET_PAIR_BYTES = 8192
_INPUT_ENDED = select.POLLRDHUP
_BOTH_ENDED = select.POLLRDHUP | select.POLLHUP

_linux, _linux_socketpair = socket.SocketType, socket.socketpair


def _error(number):
    return OSError(number, os.strerror(number))


def _has_events(sock, events):
    if sock.fileno() < 0:
        raise _error(errno.EBADF)
    poll = select.poll()
    poll.register(sock, events)
    return any(found & events == events for _, found in poll.poll(0))


def _shutdown(sock, how):
    """Fails for a listener, and for input that has ended already. Ending the input discards the unread bytes."""
    ends_input = how != socket.SHUT_WR
    if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN) or (ends_input and _has_events(sock, _INPUT_ENDED)):
        raise _error(errno.ENOTCONN)
    _linux.shutdown(sock, how)
    with suppress(OSError):
        while ends_input and _linux.recv(sock, 65536):
            pass


def _setsockopt(sock, *option):
    """Fails after a reset."""
    if _has_events(sock, _BOTH_ENDED):
        raise _error(errno.EINVAL)
    _linux.setsockopt(sock, *option)


def _accept(listener):
    """The connection inherits the listener's O_NONBLOCK."""
    descriptor, address = _linux._accept(listener)
    os.set_blocking(descriptor, listener.gettimeout() is None)
    return descriptor, address


def _listen(sock, backlog=_MAX_BACKLOG):
    _linux.listen(sock, min(backlog, _MAX_BACKLOG))


def _socketpair(*args, **kwargs):
    pair = _linux_socketpair(*args, **kwargs)
    for end in pair:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SOCKET_PAIR_BYTES // 2)  # Linux doubles it
    return pair


def _refuse_paths_and_addresses(event, args):
    if event in ("open", "os.listdir", "os.scandir") and re.match(r"/(proc|sys|dev/shm)\b", str(args[0])):
        raise _error(errno.ENOENT)
    if event in ("socket.bind", "socket.connect") and re.match(r"127\.(?!0\.0\.1$)", str(args[1][0])):
        raise _error(errno.EADDRNOTAVAIL if event == "socket.bind" else errno.ETIMEDOUT)


def _sys_attribute(name):
    """Supplies `sys.platform`. Other packages get the truth, or they would load macOS' libraries."""
    if name != "platform":
        raise AttributeError(f"module 'sys' has no attribute {name!r}")
    return "darwin" if sys._getframe(1).f_code.co_filename.startswith(_OURS) else "linux"


def _like_kqueue(selectors):
    class SplittingSelector(selectors.PollSelector):
        """Reports a socket that is readable and writable twice, because kqueue has a filter for each direction."""

        def select(self, timeout=None):
            directions = selectors.EVENT_READ, selectors.EVENT_WRITE
            return [(key, each) for key, events in super().select(timeout) for each in directions if events & each]

    selectors.DefaultSelector = SplittingSelector


class _Popen(subprocess.Popen):
    def __init__(self, *args, env=None, **kwargs):
        env = os.environ if env is None else env
        path = os.pathsep.join(filter(None, [str(Path(__file__).parent), env.get("PYTHONPATH")]))
        super().__init__(*args, env={**env, "PYTHONPATH": path}, **kwargs)


for _module, _pattern in _LACKING.items():
    for _name in filter(re.compile(_pattern).fullmatch, dir(_module)):
        delattr(_module, _name)
os.process_cpu_count = os.cpu_count  # it has chosen sched_getaffinity
sys.modules.pop("selectors", None)  # it has chosen epoll
_like_kqueue(importlib.import_module("selectors"))
socket.socket.shutdown, socket.socket.setsockopt = _shutdown, _setsockopt
socket.socket._accept, socket.socket.listen = _accept, _listen
socket.socketpair = _socketpair
socket.gethostname = lambda: "Adas-MacBook-Pro.local"
subprocess.Popen = _Popen
sys.__getattr__ = _sys_attribute
del sys.platform
sys.addaudithook(_refuse_paths_and_addresses)
