"""The entry point: runs a node or, if the first argument is a command such as `get`, runs that command.
`help` and `help COMMAND` stand for `--help` and `COMMAND --help`.

It starts as `gossipcar` after an installation, as `python -m gossip`, or as `python gossipcar.py` without one.
"""

import gc
import os
import signal
import sys


def main() -> int:
    """Runs a node or a command, as `sys.argv` asks, and returns the exit status of the process."""
    if sys.argv[1:2] == ["help"]:
        command = [word for word in sys.argv[2:3] if word != "help" and not word.startswith("-")]
        sys.argv[1:] = [*command, "--help"]
    if sys.argv[1:2] and not sys.argv[1].startswith("-"):
        # Restore the default action of SIGINT, so that Ctrl-C ends a command without a traceback.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        from gossip.cli.main import main as run_command

        return run_command()
    # Install signal handlers before the slow imports, because PID 1 of a container ignores signals that have no
    # handler. The handler calls `os._exit`, because it may run inside a callback of the import system, where Python
    # would swallow the SystemExit from `sys.exit`.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: os._exit(0))
    # Nearly all objects that imports create live as long as the process, so the garbage collector would scan them in
    # vain: during the imports, and in each later full collection.
    gc.disable()
    from gossip.cli.run_node import main as run_node

    gc.freeze()
    gc.enable()
    return run_node()


if __name__ == "__main__":
    # argparse takes the program name for its usage line from argv[0], which would be `__main__.py`.
    sys.argv[0] = "gossipcar"
    sys.exit(main())
