"""The command line of `gossipcar COMMAND`: parses the arguments, runs the command, and returns its exit status.

To add a command that calls a node, write its function in `client_commands.py`, list it in `COMMANDS`, and declare its
arguments in `_parser`.
"""

import argparse
import math
import os
import re
import sys
from argparse import ArgumentTypeError, Namespace
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NoReturn

from gossip.cli import (
    DONE,
    FAILED,
    WRONG_USAGE,
    OutputFailed,
    WrongUsage,
    client_commands,
    fail,
    flush,
    transfer,
    write_line,
)
from gossip.cli.source_argument import names_server, quote_unknown, without_passwords
from gossip.client import Client
from gossip.parsing.units import to_seconds

COMMANDS = {
    "demo": "Start a cluster on this machine, and watch it sync",
    "get": "Print the values of keys",
    "put": "Write a value",
    "delete": "Delete keys, by name or by prefix",
    "take": "Print a value, and delete it",
    "keys": "List the keys",
    "add": "Add to a counter",
    "renew": "Set the TTL of a value",
    "limit": "Count a request under a rate limit",
    "watch": "Print each change of the map",
    "publish": "Send a message to all pods",
    "subscribe": "Print the messages of channels",
    "export": "Write the map to a file",
    "import": "Copy keys from an export, seed file or Redis; check a Redis",
    "peers": "Print the state of the node's peers",
    "stats": "Print the node's statistics",
    "doctor": "Find problems with settings, DNS, ports, peers and clocks",
}
"""The summary of each command. `gossipcar --help` lists them on its first screen, of 24 lines."""

_TOO_FEW_PEERS = "too few peers acked the write in time"
_DEMO = (
    "Start a cluster on this machine, write to it every few seconds, and show how the writes replicate. Each node has "
    "a Redis port, a memcached port, and a client port with a status page. Type help and Enter for the demo's commands."
)
_DOCTOR = (
    "Check the settings, DNS, ports, peers and clocks of a node, and say how to fix problems. Run it with the "
    "flags and environment of the node, before the node starts or beside it. It changes nothing."
)
_IMPORT = (
    "Write the keys of an export, a seed file or a running Redis to the map. From Redis, it copies the keys with their "
    "TTLs, and reports those that it skips, such as lists. Imported keys replace newer values and bring back deleted "
    "keys, unless you give --skip-existing; other keys stay."
)
_IMPORT_STATUSES = (
    "0 done; 1 Redis has no keys, some of them could not be imported, the map was full and evicted values, or "
    f"{_TOO_FEW_PEERS}; 2 wrong usage; 3 no node answers, or Redis doesn't; 4 the node or Redis refused a request, the "
    "file is damaged, or standard output cannot be written. With --check: 0 the workload fits; 1 it doesn't fit; 4 "
    "Redis won't tell enough"
)
_ONE_SOURCE = "name one file, or one URL in quotes, such as 'redis://USER:PASSWORD@HOST:PORT/DATABASE'"
_IMPORT_ADVICE = {
    "--dry-run": "to import nothing, write --check",
    **dict.fromkeys(("--prefix", "--match", "--pattern"), "import has no filter, but the URL can name one database"),
}
_MAX_DEMO_NODES = 50
"""Maximum for `demo --nodes`: each node takes about 25 MiB, and the table of nodes should fit on a screen."""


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
        if argv[:1] == ["check"]:
            raise WrongUsage("to check a Redis server, run `import --check URL`; to check a node, run `doctor`")
        parser = _parser(with_node_settings=argv[:1] == ["doctor"])
        args, unknown = parser.parse_known_args(argv)
        if unknown:
            raise WrongUsage(f"{_explain_unknown(args, unknown, argv)}; see {parser.prog} {args.command} --help")
        if args.command == "demo":
            from gossip.cli.demo.run import run_demo

            return run_demo(args.nodes, args.seconds)
        if args.command == "doctor":
            from gossip.cli.doctor.run import run_doctor

            return run_doctor(vars(args))
        if args.command == "import" and not names_server(args.file) and re.match("(redis|valkey)s?://", args.url or ""):
            raise WrongUsage("--url names a node; give the Redis server as the argument: import redis://HOST")
        if args.command == "import" and (args.check or names_server(args.file)):
            from gossip.cli.redis_import.run import run_redis_import

            return run_redis_import(args)
        return client_commands.execute(args)
    except WrongUsage as error:
        return fail(without_passwords(str(error), argv), WRONG_USAGE)


def _explain_unknown(args: Namespace, unknown: Sequence[str], argv: Sequence[str]) -> str:
    """Returns the error for arguments that the command doesn't have."""
    if args.command == "import":
        # Only the options' names are quoted, because the rest may be a password, as in `redis-cli -a PASSWORD`.
        unknown = [match[0] if (match := re.match("--[a-z_-]+(?==|$)|-[a-z]", word)) else "..." for word in unknown]
    advice = _advise(args, unknown[0].partition("=")[0]) if "usage" in args else ""
    return f"unrecognized arguments: {quote_unknown(unknown, argv)}" + (f"; {advice}" if advice else "")


def _advise(args: Namespace, typed: str) -> str:
    """Returns what to write instead of an unknown argument of a command that calls a node; empty without an idea."""
    import difflib

    if typed in ("--client-port", "--port"):
        return "to choose the node, write --url http://localhost:PORT"
    if meant := difflib.get_close_matches(typed.lower(), re.findall("--[a-z-]+", args.usage()), n=1, cutoff=0.8):
        return f"the closest option is {meant[0]}"
    if args.command != "import":
        return ""
    if args.check and typed.startswith(("--max-", "--eviction-")):
        return f"the check reads settings from the environment, so set {typed[2:].upper().replace('-', '_')}"
    return _IMPORT_ADVICE.get(typed, _ONE_SOURCE)


class _Parser(argparse.ArgumentParser):
    """An argument parser that raises WrongUsage instead of printing the usage and exiting."""

    def error(self, message: str) -> NoReturn:
        raise WrongUsage(f"{message}; see {self.prog} --help")

    def print_help(self, file: object = None) -> None:
        write_line(self.format_help(), end="")  # so that a failure is reported like that of any other output


def _parser(with_node_settings: bool) -> _Parser:
    """Returns the argument parser for all commands.

    `with_node_settings` adds the node's flags to `doctor`. It is optional, because it imports the node's modules.
    """
    parser = _Parser(description="Read and write the map through a running node, try a cluster, or find problems.")
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)

    def add(name: str, text: str, statuses: str) -> _Parser:
        epilog = f"Exit status: {statuses}."
        return commands.add_parser(name, help=COMMANDS[name], description=text, epilog=epilog, allow_abbrev=False)

    def add_client(
        name: str, run: Callable[[Client, Namespace], int], text: str, negative: str = "", statuses: str = ""
    ) -> _Parser:
        """Adds a command that calls a node, with --url and --token-file.

        `run` executes the command, and `text` is its help. `negative` is the help for its exit status 1, if it has one.
        `statuses` replaces the help for all its exit statuses.
        """
        negative_status = f"1 {negative}; " if negative else ""
        usual = f"0 done; {negative_status}2 wrong usage; 3 no node answers; 4 the node refused the "
        command = add(name, text, statuses or f"{usual}request, or standard output cannot be written")
        command.set_defaults(run=run, usage=command.format_usage)
        command.add_argument(
            "--url",
            help="URL of the node; by default CLIENT_PORT, or else port 80 or 8080, of localhost [GOSSIPCAR_URL]",
        )
        command.add_argument(
            "--token-file", metavar="FILE", help="file whose first line is the access token [GOSSIPCAR_TOKEN_FILE]"
        )
        return command

    get = add_client(
        "get",
        client_commands.run_get,
        "Print the value of a key, unchanged. For several keys, print a line key=value for each that has a value.",
        "no key has a value",
    )
    get.add_argument("keys", metavar="KEY", nargs="+", type=_key)
    get.add_argument(
        "--json", action="store_true", help="print a line of JSON for each key, with its ETag, expiry, writer and time"
    )

    put = add_client(
        "put", client_commands.run_put, "Write a value.", f"the condition does not hold, or {_TOO_FEW_PEERS}"
    )
    put.add_argument("key", metavar="KEY", type=_key)
    put.add_argument("value", metavar="VALUE", help="the value; - reads it from standard input")
    _add_ttl(put)
    conditions = put.add_mutually_exclusive_group()
    conditions.add_argument("--if-absent", action="store_true", help="write only if the key has no value")
    conditions.add_argument(
        "--if-match", metavar="ETAG", type=_etag, help="write only if the value has this ETag; * matches any value"
    )
    _add_wait(put)

    delete = add_client(
        "delete", client_commands.run_delete, "Delete keys.", f"no key had a value, or {_TOO_FEW_PEERS}"
    )
    delete.add_argument("keys", metavar="KEY", nargs="*", type=_key)
    delete.add_argument("--prefix", type=_key, help="delete all keys that begin with this text, and print their number")
    _add_wait(delete)

    take = add_client(
        "take",
        client_commands.run_take,
        "Print the value of a key, and delete the key. With --wait all or majority, only one pod gets the value.",
        f"the key has no value, or {_TOO_FEW_PEERS}",
    )
    take.add_argument("key", metavar="KEY", type=_key)
    _add_wait(take)

    keys = add_client("keys", client_commands.run_keys, "Print the keys in order, one on a line.")
    keys.add_argument("--prefix", type=_key, default="", help="only keys that begin with this text")
    keys.add_argument("--values", action="store_true", help="also print the values, as key=value")

    watch = add_client("watch", client_commands.run_watch, "Print a line of JSON for each change, until Ctrl-C.")
    watch.add_argument("keys", metavar="KEY", nargs="*", type=_key, help="watch only these keys; all by default")
    watch.add_argument(
        "--prefix", type=_key, action="append", default=[], help="watch keys that begin with this text; can be repeated"
    )
    watch.add_argument("--values", action="store_true", help="first print the current values, then the event synced")

    publish = add_client("publish", client_commands.run_publish, "Publish a message to a pub/sub channel, in all pods.")
    publish.add_argument("channel", metavar="CHANNEL", type=_key)
    publish.add_argument("message", metavar="MESSAGE", help="the message; - reads it from standard input")

    subscribe = add_client(
        "subscribe",
        client_commands.run_subscribe,
        "Subscribe to pub/sub channels, and print a line of JSON for each message, until Ctrl-C.",
    )
    subscribe.add_argument("channels", metavar="CHANNEL", nargs="*", type=_key)
    subscribe.add_argument(
        "--pattern",
        type=_key,
        action="append",
        default=[],
        help="also the channels that match this pattern, such as 'orders.*'; can be repeated",
    )

    counter = add_client("add", client_commands.run_add, "Add to a counter and print the total.", _TOO_FEW_PEERS)
    counter.add_argument("key", metavar="KEY", type=_key)
    counter.add_argument(
        "n", metavar="N", type=int, nargs="?", default=1, help="whole number to add, possibly negative; 1 by default"
    )
    _add_ttl(counter)
    _add_wait(counter)

    renew = add_client(
        "renew",
        client_commands.run_renew,
        "Set the TTL of a value, in seconds from now.",
        f"the key has no value, or {_TOO_FEW_PEERS}",
    )
    renew.add_argument("key", metavar="KEY", type=_key)
    renew.add_argument("ttl", metavar="SECONDS", type=_seconds)
    _add_wait(renew)

    limit = add_client(
        "limit",
        client_commands.run_limit,
        "Count a request under a rate limit, and print how many more are allowed now.",
        "the limit is reached",
    )
    limit.add_argument("key", metavar="KEY", type=_key, help="what to limit, such as a user")
    limit.add_argument(
        "max",
        metavar="MAX",
        type=int,
        help="number of requests allowed in each window; 1 can refuse a client that keeps the limit; instead, "
        "use put --if-absent --ttl SECONDS --wait all",
    )
    limit.add_argument("per", metavar="SECONDS", type=int, help="length of the window")
    limit.add_argument(
        "--cost",
        metavar="N",
        type=int,
        default=1,
        help="count the request as N; with 0, only ask whether another is allowed",
    )

    export = add_client(
        "export",
        transfer.run_export,
        "Write the map to a file, as JSON Lines. Each value keeps its expiry, flags and content type.",
    )
    _add_file(export, "FILE", "the export; standard output by default, which you can pipe to gzip")
    export.add_argument(
        "--prefix",
        type=_key,
        default="",
        help="only keys that begin with this text; those of Redis' databases 1 to 15 begin with db1: to db15:",
    )

    importing = add_client("import", transfer.run_import, _IMPORT, statuses=_IMPORT_STATUSES)
    _add_file(
        importing,
        "FILE|URL",
        "an export or a seed file, also with gzip, standard input by default; or "
        "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], all databases by default. The password may be in "
        "REDISCLI_AUTH instead. Use rediss:// for TLS, and add ?ssl_ca_certs=FILE for a private CA",
    )
    importing.add_argument(
        "--check",
        action="store_true",
        help="import nothing, but say whether the Redis server's workload fits, and with which settings; needs no node",
    )
    importing.add_argument(
        "--skip-existing",
        action="store_true",
        help="skip each key that a client has written, or that was deleted and still has its tombstone",
    )
    importing.add_argument(
        "--wait", metavar="N|majority|all", type=_peer_count, default="all", help="peers to wait for, all by default"
    )
    importing.add_argument(
        "--timeout",
        metavar="SECONDS",
        type=_seconds,
        default=transfer.ACK_SECONDS,
        help=f"time limit for the acks of each batch of keys, {transfer.ACK_SECONDS:g} by default",
    )

    add_client("peers", client_commands.run_peers, "Print the state of the node's peers, as JSON.")
    add_client("stats", client_commands.run_stats, "Print statistics of the node.")

    demo = add("demo", _DEMO, "0 done; 2 wrong usage; 4 a node did not start")
    demo.add_argument("--nodes", metavar="N", type=_node_count, default=5, help="number of nodes, 5 by default")
    demo.add_argument("--seconds", metavar="SECONDS", type=_seconds, help="quit after this time")

    doctor = add("doctor", _DOCTOR, "0 nothing is wrong; 1 a check found a problem; 2 wrong usage")
    if with_node_settings:
        from gossip.config.settings import add_flags

        add_flags(doctor)
    return parser


def _add_file(command: _Parser, name: str, text: str) -> None:
    command.add_argument("file", metavar=name, nargs="?", default=transfer.STANDARD_STREAM, help=text)


def _add_ttl(command: _Parser) -> None:
    command.add_argument("--ttl", metavar="SECONDS", type=_seconds, help="TTL: time after which the value expires")


def _add_wait(command: _Parser) -> None:
    command.add_argument(
        "--wait", metavar="N|majority|all", type=_peer_count, help="return when this many peers have acked the write"
    )
    command.add_argument("--timeout", metavar="SECONDS", type=_seconds, help="time limit for --wait, 1 by default")


def _key(argument: str) -> str:
    try:
        return os.fsencode(argument).decode()
    except UnicodeDecodeError:
        raise ArgumentTypeError("a key must be valid UTF-8") from None


def _etag(argument: str) -> str:
    """Returns an ETag argument in the double quotes that HTTP requires, which the shell may have removed."""
    etag = re.sub("(?i)^etag:", "", argument).strip()  # a line that was cut from a response's headers ends in CR
    if re.search(r"[\r\n]|[^\0-\xff]", etag):
        raise ArgumentTypeError(f"{argument!r} is not an ETag; give one as `get --json` prints it")
    return f'"{etag}"' if re.fullmatch(r"[\w-]+", etag) else etag


def _seconds(argument: str) -> float:
    # Try `float` first, because it also parses exponents such as 1e-05, which scripts may pass.
    for convert in (float, to_seconds):
        with suppress(OverflowError, ValueError):
            seconds = convert(argument)
            if 0 < seconds < math.inf:
                return seconds
    raise ArgumentTypeError(f"{argument!r} is not a positive number of seconds, or a time such as 500ms, 30s or 1h30m")


def _peer_count(argument: str) -> str:
    if not re.fullmatch("[0-9]+|majority|all", argument):
        raise ArgumentTypeError(f"{argument!r} must be a number of peers, majority or all")
    return argument


def _node_count(argument: str) -> int:
    if not (argument.isascii() and argument.isdecimal() and 2 <= int(argument) <= _MAX_DEMO_NODES):
        raise ArgumentTypeError(f"{argument!r} must be a whole number from 2 to {_MAX_DEMO_NODES}")
    return int(argument)
