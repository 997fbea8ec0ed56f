"""Takes the names that Windows lacks away from Gossipcar and its tests, in this process and all that it starts.

Python imports this file at startup when its folder is on PYTHONPATH. The standard library and other packages keep most
of the names, because they use them on this system. Each process appends its command line to LIKE_WINDOWS_LOG.
"""

import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

_OURS = tuple(str(Path(__file__).parents[3] / folder) for folder in ("examples", "gossip", "tests"))
_LACKING = {
    os: r"p(read|write)v?|(read|write)v|sendfile|splice|fork(pty)?|register_at_fork|sysconf|uname|nice|killpg|mkfifo"
    r"|openpty|pipe2|eventfd|lockf|fdatasync|f?statvfs|[fl]?chown|fchmod|[gs]et_blocking|[gs]et(e?[ug]id|sid|pgid)"
    r"|getloadavg|wait(3|4|id)?|sched_\w+|posix_\w+|O_(CLOEXEC|NONBLOCK|NOFOLLOW|DIRECTORY)",
    signal: r"SIG(ALRM|CHLD|CONT|HUP|KILL|PIPE|QUIT|STOP|TSTP|USR[12]|WINCH)|alarm|pause|[gs]etitimer|pthread_\w+"
    r"|sig(wait|interrupt)\w*",
    socket: r"MSG_(DONTWAIT|MORE|NOSIGNAL)|SO_(REUSEPORT|PEERCRED)|TCP_(CORK|INFO|QUICKACK|USER_TIMEOUT)",
    time: r"clock_\w+|CLOCK_\w+|tzset",
}


def _hide_from_us(module, pattern):
    hidden = {name: vars(module).pop(name) for name in dir(module) if re.fullmatch(pattern, name)}

    def get(name):
        if name in hidden and not sys._getframe(1).f_code.co_filename.startswith(_OURS):
            return hidden[name]
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")

    module.__getattr__ = get


def _refuse_proc(event, args):
    if event in ("open", "os.listdir") and str(args[0]).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(2, "No such file or directory", args[0])


class _Popen(subprocess.Popen):
    def __init__(self, *args, env=None, **kwargs):
        super().__init__(*args, env={**(os.environ if env is None else env), **_INHERITED}, **kwargs)


_INHERITED = {name: os.environ[name] for name in ("PYTHONPATH", "LIKE_WINDOWS_LOG")}
subprocess.Popen = _Popen
for _module, _pattern in _LACKING.items():
    _hide_from_us(_module, _pattern)
for _name in dir(select):
    if _name.lower().startswith(("poll", "epoll", "devpoll", "kqueue")):
        delattr(select, _name)
socket.socket.sendmsg = socket.socket.recvmsg = property()  # reading it raises AttributeError
sys.modules.pop("selectors", None)
sys.modules.update(dict.fromkeys(("resource", "fcntl", "termios", "pty")))
sys.addaudithook(_refuse_proc)
with open(_INHERITED["LIKE_WINDOWS_LOG"], "a") as _log:
    print(*sys.orig_argv, file=_log)
