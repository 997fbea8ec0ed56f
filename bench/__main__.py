"""The entry point of all benchmarks: `python -m bench [SUBCOMMAND] [OPTION ...]`, in the repository's top folder.

Each subcommand is the module of its name, with `_` for `-`, and has a function `main(arguments)`. Only the chosen
module is imported, so that the benchmarks of memory and start-up don't load the others.
"""

import importlib
import sys

from bench.load import BadReply

DEFAULT = "features"

SUBCOMMANDS = {
    "features": "latency and CPU of each feature through each interface, beside Redis and memcached (the default)",
    "page-views": "latency of page views and of single commands, beside one Redis server across a network",
    "rivals": "latency, failover and idle cost of three nodes, beside etcd and NATS KV",
    "atomic": "cost of atomic commands on a hot key, and beside a slow pod",
    "compare": "CPU or time of operations, or CPU of each Redis command, relative to another git revision or folder",
    "scale": "latency, CPU, new connections and replication lag of a write, by the number of nodes",
    "cpu": "CPU of each pod by writes per second, number of pods and wait setting",
    "delays": "how long the most expensive requests block other clients",
    "bootstrap": "how fast an empty node copies a large map from a peer",
    "memory": "memory per entry, and the resources of an idle node, also beside another git revision",
    "full-map": "memory of a node whose map is full",
    "kinds": "what a full map keeps beside several shapes of cache, and their hit rates, beside another version",
    "pictures": "redraws the SVG files in docs/pictures/",
}
"""The line in `--help` for each subcommand."""


def usage() -> str:
    """Returns the text of `python -m bench --help`."""
    lines = "\n".join(f"  {name:<17}{summary}" for name, summary in SUBCOMMANDS.items())
    return f"usage: python -m bench [SUBCOMMAND] [OPTION ...]\n\nsubcommands (each has its own --help):\n{lines}"


def main(arguments: list[str]) -> None:
    """Runs the subcommand that the first argument names, or `features` if there are only options."""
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
