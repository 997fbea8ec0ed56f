"""The entry point of all benchmarks: `python -m bench [SUBCOMMAND] [OPTION ...]`, in the repository's top folder.

Each subcommand is the module of its name, with `_` for `-`, and has a function `main(arguments)`. Only the chosen
module is imported, because some modules need large libraries such as matplotlib.
"""

import importlib
import sys

from bench.load import BadReply

DEFAULT = "headline"

SUBCOMMANDS = {
    "headline": "throughput, latency and CPU of three nodes, beside Redis with two replicas (the default)",
    "compare": "CPU and throughput of this checkout, relative to another git revision or folder",
    "scale": "latency, CPU and new connections of a write that waits for up to 64 nodes",
}
"""The line in `--help` for each subcommand."""


def usage() -> str:
    """Returns the text of `python -m bench --help`."""
    lines = "\n".join(f"  {name:<17}{summary}" for name, summary in SUBCOMMANDS.items())
    return f"usage: python -m bench [SUBCOMMAND] [OPTION ...]\n\nsubcommands (each has its own --help):\n{lines}"


def main(arguments: list[str]) -> None:
    """Runs the subcommand that the first argument names, or the headline benchmark if there are only options."""
    if arguments[:1] in (["-h"], ["--help"]):
        print(usage())
        return
    if not arguments or arguments[0].startswith("-"):
        arguments = [DEFAULT, *arguments]
    name, *options = arguments
    if name not in SUBCOMMANDS:
        raise SystemExit(f"there is no subcommand {name!r}\n\n{usage()}")
    try:
        importlib.import_module(f"bench.{name.replace('-', '_')}").main(options)
    except BadReply as error:
        raise SystemExit(f"the measurement is invalid: {error}") from None


if __name__ == "__main__":
    main(sys.argv[1:])
