"""The command line of `gossipcar COMMAND`: parses the arguments, runs the command, and returns its exit status.

To add a command that calls a node, write its two functions in `client_commands.py`, and list it in `COMMANDS`.
"""

import os
import re
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from functools import partial
from typing import NoReturn, override

from gossip.cli import (
    DONE,
    FAILED,
    WRONG_USAGE,
    OutputFailed,
    WrongUsage,
    client_commands,
    fail,
    flush,
    write_line,
)
from gossip.cli.client_commands import NewParser
from gossip.cli.source_argument import names_server, quote_unknown, without_passwords
from gossip.parsing.spelling import most_similar


def _declare_export(new_parser: NewParser) -> None:
    from gossip.cli.transfer import declare_export  # slow, so only when it is needed

    declare_export(new_parser)


def _declare_import(new_parser: NewParser) -> None:
    from gossip.cli.transfer import declare_import

    declare_import(new_parser)


def _declare_demo(new_parser: NewParser) -> None:
    from gossip.cli.demo.run import declare_demo

    declare_demo(new_parser)


def _declare_doctor(new_parser: NewParser) -> None:
    from gossip.cli.doctor.run import declare_doctor

    declare_doctor(new_parser)


COMMANDS = {
    "demo": ("Start a cluster on this machine, and watch it sync", _declare_demo),
    "get": ("Print the values of keys", client_commands.declare_get),
    "put": ("Write a value", client_commands.declare_put),
    "delete": ("Delete keys, by name or by prefix", client_commands.declare_delete),
    "take": ("Print a value, and delete it", client_commands.declare_take),
    "keys": ("List the keys", client_commands.declare_keys),
    "add": ("Add to a counter", client_commands.declare_add),
    "renew": ("Set the TTL of a value", client_commands.declare_renew),
    "limit": ("Count a request under a rate limit", client_commands.declare_limit),
    "watch": ("Print each change of the map", client_commands.declare_watch),
    "publish": ("Send a message to all pods", client_commands.declare_publish),
    "subscribe": ("Print the messages of channels", client_commands.declare_subscribe),
    "export": ("Write the map to a file", _declare_export),
    "import": ("Copy keys from an export, seed file or Redis, or check one", _declare_import),
    "peers": ("Print the state of the node's peers", client_commands.declare_peers),
    "stats": ("Print the node's statistics", client_commands.declare_stats),
    "doctor": ("Find problems with settings, DNS, ports, peers and clocks", _declare_doctor),
}
"""Each command's summary, for the first 24 lines of `--help`, and the function that creates its parser."""

_ONE_SOURCE = "name one file, or one URL in quotes, such as 'redis://USER:PASSWORD@HOST:PORT/DATABASE'"


def main() -> int:
    """Runs the command in `sys.argv` and returns its exit status. On failure, a line on standard error says why."""
    try:
        try:
            return _run(sys.argv[1:])
        finally:
            flush()
    except OutputFailed as error:
        # Point standard output at /dev/null, because Python flushes it again at exit, which would fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        # A broken pipe is not an error: the reader, such as `head`, has read all that it wants.
        if isinstance(error.__cause__, BrokenPipeError):
            return DONE
        return fail(f"standard output: {error}", FAILED)
    except Exception as error:
        return fail(without_passwords(_describe_bug(error), sys.argv[1:]), FAILED)


def _describe_bug(error: Exception) -> str:
    """Returns the message for an exception that no command expects, with the place that a bug report needs."""
    import traceback

    frame = traceback.extract_tb(error.__traceback__)[-1]
    place = f"{frame.name} ({os.path.basename(frame.filename)}, line {frame.lineno})"
    advice = "this may be a bug in Gossipcar, so please report it"
    return f"unexpected error in {place}: {type(error).__name__}: {error}; {advice}"


def _run(argv: Sequence[str]) -> int:
    try:
        if argv and argv[0] not in COMMANDS and (meant := most_similar(argv[0].lower(), COMMANDS, cutoff=0.7)):
            raise WrongUsage(f"there is no command {argv[0]!r}; did you mean {meant}?")
        parser = _parser(argv)
        args, unknown = parser.parse_known_args(argv)
        if unknown:
            raise WrongUsage(f"{_explain_unknown(args, unknown, argv)}; see {parser.prog} {args.command} --help")
        if args.command == "import" and not names_server(args.file) and re.match("(redis|valkey)s?://", args.url or ""):
            raise WrongUsage("--url names a node; give the Redis server as the argument: import redis://HOST")
        if args.command == "import" and names_server(args.file):
            from gossip.cli.redis_import.run import run_redis_import

            return run_redis_import(args)
        if args.command == "import" and args.check:
            from gossip.cli.file_check import run_file_check

            return run_file_check(args)
        return int(args.execute(args))
    except WrongUsage as error:
        return fail(without_passwords(str(error), argv), WRONG_USAGE)


def _explain_unknown(args: Namespace, unknown: Sequence[str], argv: Sequence[str]) -> str:
    """Returns the error for arguments that the command doesn't have."""
    if args.command == "import":
        # Only the options' names are quoted, because the rest may be a password, as in `redis-cli -a PASSWORD`.
        unknown = [match[0] if (match := re.match("--[a-z_-]+(?==|$)|-[a-z]", word)) else "..." for word in unknown]
    advice = _advise(args, unknown[0].partition("=")[0]) if "usage" in args else ""
    if not advice and args.command in ("keys", "export") and not args.prefix:
        advice = _advise_prefix(unknown[0], argv)
    return f"unrecognized arguments: {quote_unknown(unknown, argv)}" + (f"; {advice}" if advice else "")


def _advise(args: Namespace, typed: str) -> str:
    """Returns what to write instead of an unknown argument of a command that calls a node; empty without an idea."""
    if meant := most_similar(typed.lower(), re.findall("--[a-z-]+", args.usage()), cutoff=0.8):
        return f"the closest option is {meant}"
    if args.command != "import":
        return ""
    if args.check and typed.startswith(("--max-", "--eviction-")):
        return f"the check reads settings from the environment, so set {typed[2:].upper().replace('-', '_')}"
    return "" if typed.startswith("--") else _ONE_SOURCE


def _advise_prefix(typed: str, argv: Sequence[str]) -> str:
    """Returns how to select keys, for an unknown argument that may be a prefix or a pattern; otherwise empty."""
    import shlex

    if typed.startswith("-") or "://" in typed:
        return ""
    prefix = typed.rstrip("*")  # as in Redis' `KEYS flags/*`
    if not prefix:
        return "for all keys, leave it out"
    may_be_secret = without_passwords(quote_unknown([typed], argv), argv) != typed
    is_shown_unchanged = prefix.isprintable() and "  " not in prefix  # `fail` collapses whitespace
    if may_be_secret or not is_shown_unchanged or "*" in prefix:
        return "to select keys by how they begin, write --prefix PREFIX"
    return f"for the keys that begin with {prefix!r}, write --prefix {shlex.quote(prefix)}"


class _Parser(ArgumentParser):
    """An argument parser that raises WrongUsage instead of printing the usage and exiting."""

    @override
    def error(self, message: str) -> NoReturn:
        raise WrongUsage(f"{message}; see {self.prog} --help")

    @override
    def print_help(self, file: object = None) -> None:
        write_line(self.format_help(), end="")  # so that a failure is reported like that of any other output


def _parser(argv: Sequence[str]) -> _Parser:
    """Returns a parser with the names of all commands, and the arguments of the command that `argv` begins with."""
    parser = _Parser(description="Read and write the map through a running node, try a cluster, or find problems.")
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)

    def new_parser(name: str, text: str, statuses: str) -> _Parser:
        epilog = f"Exit status: {statuses}."
        return commands.add_parser(name, description=text, epilog=epilog, allow_abbrev=False)

    for name, (summary, declare) in COMMANDS.items():
        if argv[:1] == [name]:
            declare(partial(new_parser, name))
        else:
            commands.add_parser(name, help=summary)
    return parser
