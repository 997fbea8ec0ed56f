"""The commands that call a node's HTTP API through `gossip.client`, such as `get`, `put` and `watch`.

A command is two functions: `declare_*` has its help and arguments, and `_run_*` runs it and returns the exit status.
"""

import base64
import json
import math
import os
import re
import signal
import sys
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

from gossip.cli import DONE, FAILED, NEGATIVE, NOT_REACHABLE, WrongUsage, fail, warn, write, write_line
from gossip.cli.writers import describe_write, pod_names
from gossip.client import Client, ConditionFailed, Entry, NotConfirmed, NotReachable, RequestRefused
from gossip.parsing.stats_lines import format_stats
from gossip.parsing.units import to_seconds

_TIMEOUT_SECONDS = 5.0
"""Request timeout of the commands, in seconds. It is longer than the client's default, because latency doesn't matter
here, and a bootstrapping node may hold a request for 4 s."""

TOO_FEW_PEERS = "too few peers acked the write in time"

type NewParser = Callable[[str, str], ArgumentParser]
"""Creates a command's parser from two texts for its help: (description, exit statuses)."""


def client_parser(
    new_parser: NewParser, run: Callable[[Client, Namespace], int], text: str, negative: str = "", statuses: str = ""
) -> ArgumentParser:
    """Returns the parser of a command that calls a node, with --url and --token-file.

    `text` is its help. `negative` explains its exit status 1, if it has one; `statuses` replaces all exit statuses.
    """
    negative_status = f"1 {negative}; " if negative else ""
    usual = f"0 done; {negative_status}2 wrong usage; 3 no node answers; 4 the node refused the "
    command = new_parser(text, statuses or f"{usual}request, or standard output cannot be written")
    command.set_defaults(execute=execute, run=run, usage=command.format_usage)
    command.add_argument(
        "--url", help="URL of the node; by default CLIENT_PORT, or else port 80 or 8080, of localhost [GOSSIPCAR_URL]"
    )
    command.add_argument(
        "--token-file", metavar="FILE", help="file whose first line is the access token [GOSSIPCAR_TOKEN_FILE]"
    )
    return command


def execute(args: Namespace) -> int:
    """Calls the command function `args.run` with a client. Maps client errors to a message and an exit status."""
    url, token = args.url or os.environ.get("GOSSIPCAR_URL") or _own_port(), read_token(args.token_file)
    try:
        # `cache` prints each warning once, also if a command makes many requests.
        client = Client(url, _TIMEOUT_SECONDS, token, on_warning=cache(warn))
    except ValueError as error:
        raise WrongUsage(str(error)) from None
    try:
        with client:
            return int(args.run(client, args))
    except ConditionFailed as error:
        return fail(error.sentence, NEGATIVE)  # not the error's message, which names Python's arguments
    except NotConfirmed as error:
        return fail(str(error), NEGATIVE)
    except NotReachable as error:
        return fail(str(error), NOT_REACHABLE)
    except RequestRefused as error:
        hint = "; name a file with the token in --token-file or GOSSIPCAR_TOKEN_FILE" if error.status == 401 else ""
        return fail(f"{error.sentence}{hint}", FAILED)


def _own_port() -> str | None:
    """Returns the port in the environment variable CLIENT_PORT, or None.

    In a node's container, it is that node's port.
    """
    # Accept only a number: for a Service named `client`, Kubernetes sets CLIENT_PORT=tcp://... in every pod.
    port = os.environ.get("CLIENT_PORT", "")
    return port if re.fullmatch("[1-9][0-9]*", port) else None


def read_token(flag: str | None) -> str | None:
    """Returns the first token in the file that `--token-file` or else GOSSIPCAR_TOKEN_FILE names; None without either.

    Skips empty lines and comments, so a node's CLIENT_TOKEN_FILE works too.
    """
    name = "--token-file" if flag else "GOSSIPCAR_TOKEN_FILE"
    if not (path := flag or os.environ.get(name)):
        return None
    from gossip.security.secret_files import UnusableFile, check_exists, describe_error, read_lines

    try:
        check_exists(path)
        token = next(filter(None, read_lines(path)), None)
    except (OSError, UnusableFile) as error:
        raise WrongUsage(f"{name} cannot be used: {describe_error(error)}") from None
    if token is None:
        raise WrongUsage(f"{name} cannot be used: {path} has no token")
    return token.decode("latin-1")


def declare_get(new_parser: NewParser) -> None:
    """Declares `gossipcar get`."""
    text = "Print the value of a key, unchanged. For several keys, print a line key=value for each that has a value."
    command = client_parser(new_parser, _run_get, text, negative="no key has a value")
    command.add_argument("keys", metavar="KEY", nargs="+", type=utf8)
    command.add_argument(
        "--json", action="store_true", help="print a line of JSON for each key, with its ETag, expiry, writer and time"
    )


def _run_get(client: Client, args: Namespace) -> int:
    if args.json:
        entries = [(key, entry) for key in args.keys if (entry := client.entry(key))]
        names = pod_names(client) if entries else {}
        for key, entry in entries:
            write_line(json.dumps(_entry_to_json(key, entry) | describe_write(entry, names)))
        return _status(bool(entries))
    if len(args.keys) == 1:
        return _print_value(client.get(*args.keys))
    values = client.get_many(args.keys)
    for key in args.keys:
        if key in values:
            write(b"%b=%b\n" % (key.encode(), values[key]))
    return _status(bool(values))


def _print_value(value: bytes | None) -> int:
    write(value or b"")
    return _status(value is not None)


def _status(found: bool) -> int:
    """Returns exit status 0 if a key was found. Otherwise prints an error, and returns exit status 1."""
    return DONE if found else fail("none of the keys asked for is in the map", NEGATIVE)


def _entry_to_json(key: str, entry: Entry) -> dict[str, Any]:
    metadata = {"stamp": entry.stamp, "origin": entry.origin, "expiry": entry.expiry, "etag": entry.etag}
    return {"key": key, **_value_to_json(entry.value), **metadata, "contentType": entry.content_type}


def _value_to_json(value: bytes) -> dict[str, str]:
    try:
        return {"value": value.decode()}
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def declare_put(new_parser: NewParser) -> None:
    """Declares `gossipcar put`."""
    command = client_parser(new_parser, _run_put, "Write a value.", f"the condition does not hold, or {TOO_FEW_PEERS}")
    command.add_argument("key", metavar="KEY", type=utf8)
    command.add_argument("value", metavar="VALUE", help="the value; - reads it from standard input")
    _add_ttl(command)
    conditions = command.add_mutually_exclusive_group()
    conditions.add_argument("--if-absent", action="store_true", help="write only if the key has no value")
    conditions.add_argument(
        "--if-match", metavar="ETAG", type=_etag, help="write only if the value has this ETag; * matches any value"
    )
    _add_wait(command)


def _run_put(client: Client, args: Namespace) -> int:
    client.put(
        args.key,
        _read_value(args.value),
        ttl=args.ttl,
        if_match=args.if_match,
        if_none_match=args.if_absent,
        wait=args.wait,
        wait_timeout=args.timeout,
    )
    return DONE


def _read_value(argument: str) -> bytes:
    """Returns a value argument as bytes, or all of standard input if the argument is `-`."""
    if argument != "-":
        return os.fsencode(argument)
    try:
        with open(0, "rb", closefd=False) as standard_input:
            return standard_input.read()
    except OSError as error:
        raise WrongUsage(f"standard input: {error.strerror}") from None


def declare_delete(new_parser: NewParser) -> None:
    """Declares `gossipcar delete`."""
    command = client_parser(new_parser, _run_delete, "Delete keys.", f"no key had a value, or {TOO_FEW_PEERS}")
    command.add_argument("keys", metavar="KEY", nargs="*", type=utf8)
    command.add_argument(
        "--prefix", type=utf8, help="delete all keys that begin with this text, and print their number"
    )
    _add_wait(command)


def _run_delete(client: Client, args: Namespace) -> int:
    by_prefix, by_keys = args.prefix is not None, bool(args.keys)
    if by_prefix == by_keys:
        raise WrongUsage("name the keys to delete, or their --prefix")
    if by_prefix:
        timeout = args.timeout if args.wait else None  # alone, it has no effect, so the node must not refuse it
        try:
            write(b"%d\n" % client.delete_prefix(args.prefix, wait=args.wait, wait_timeout=timeout))
        except NotConfirmed as error:
            write(b"%d\n" % error.result)
            raise
        return DONE
    return _status(client.delete(*args.keys, wait=args.wait, wait_timeout=args.timeout))


def declare_take(new_parser: NewParser) -> None:
    """Declares `gossipcar take`."""
    text = "Print the value of a key, and delete the key. With --wait all or majority, only one pod gets the value."
    command = client_parser(new_parser, _run_take, text, negative=f"the key has no value, or {TOO_FEW_PEERS}")
    command.add_argument("key", metavar="KEY", type=utf8)
    _add_wait(command)


def _run_take(client: Client, args: Namespace) -> int:
    try:
        return _print_value(client.take(args.key, wait=args.wait, wait_timeout=args.timeout))
    except NotConfirmed as error:
        write(error.value or b"")  # the key is deleted, so this is the only copy of its value
        raise


def declare_keys(new_parser: NewParser) -> None:
    """Declares `gossipcar keys`."""
    command = client_parser(new_parser, _run_keys, "Print the keys in order, one on a line.")
    command.add_argument("--prefix", type=utf8, default="", help="only keys that begin with this text")
    command.add_argument("--values", action="store_true", help="also print the values, as key=value")


def _run_keys(client: Client, args: Namespace) -> int:
    if args.values:
        for key, entry in client.entries(args.prefix):
            write(b"%b=%b\n" % (key.encode(), entry.value))
    else:
        for key in client.keys(args.prefix):
            write(key.encode() + b"\n")
    return DONE


def declare_watch(new_parser: NewParser) -> None:
    """Declares `gossipcar watch`."""
    command = client_parser(new_parser, _run_watch, "Print a line of JSON for each change, until Ctrl-C.")
    command.add_argument("keys", metavar="KEY", nargs="*", type=utf8, help="watch only these keys; all by default")
    command.add_argument(
        "--prefix", type=utf8, action="append", default=[], help="watch keys that begin with this text; can be repeated"
    )
    command.add_argument("--values", action="store_true", help="first print the current values, then the event synced")


def _run_watch(client: Client, args: Namespace) -> int:
    signal.signal(signal.SIGINT, lambda *_: sys.exit(DONE))
    for event in client.watch(*args.keys, prefix=args.prefix, values=args.values):
        write_line(json.dumps({"event": event.kind, "id": event.id, **event.data}))
    return DONE


def declare_publish(new_parser: NewParser) -> None:
    """Declares `gossipcar publish`."""
    command = client_parser(new_parser, _run_publish, "Publish a message to a pub/sub channel, in all pods.")
    command.add_argument("channel", metavar="CHANNEL", type=utf8)
    command.add_argument("message", metavar="MESSAGE", help="the message; - reads it from standard input")


def _run_publish(client: Client, args: Namespace) -> int:
    client.publish(args.channel, _read_value(args.message))
    return DONE


def declare_subscribe(new_parser: NewParser) -> None:
    """Declares `gossipcar subscribe`."""
    text = "Subscribe to pub/sub channels, and print a line of JSON for each message, until Ctrl-C."
    command = client_parser(new_parser, _run_subscribe, text)
    command.add_argument("channels", metavar="CHANNEL", nargs="*", type=utf8)
    command.add_argument(
        "--pattern",
        type=utf8,
        action="append",
        default=[],
        help="also the channels that match this pattern, such as 'orders.*'; can be repeated",
    )


def _run_subscribe(client: Client, args: Namespace) -> int:
    signal.signal(signal.SIGINT, lambda *_: sys.exit(DONE))
    for channel, data in client.subscribe(*args.channels, pattern=args.pattern):
        write_line(json.dumps({"channel": channel, **_value_to_json(data)}))
    return DONE


def declare_add(new_parser: NewParser) -> None:
    """Declares `gossipcar add`."""
    command = client_parser(new_parser, _run_add, "Add to a counter and print the total.", TOO_FEW_PEERS)
    command.add_argument("key", metavar="KEY", type=utf8)
    command.add_argument(
        "n", metavar="N", type=int, nargs="?", default=1, help="whole number to add, possibly negative; 1 by default"
    )
    _add_ttl(command)
    _add_wait(command)


def _run_add(client: Client, args: Namespace) -> int:
    write(b"%d\n" % client.add(args.key, args.n, args.ttl, wait=args.wait, wait_timeout=args.timeout))
    return DONE


def declare_renew(new_parser: NewParser) -> None:
    """Declares `gossipcar renew`."""
    text = "Set the TTL of a value, in seconds from now."
    command = client_parser(new_parser, _run_renew, text, negative=f"the key has no value, or {TOO_FEW_PEERS}")
    command.add_argument("key", metavar="KEY", type=utf8)
    command.add_argument("ttl", metavar="SECONDS", type=duration)
    _add_wait(command)


def _run_renew(client: Client, args: Namespace) -> int:
    return _status(client.renew(args.key, args.ttl, wait=args.wait, wait_timeout=args.timeout) is not None)


def declare_limit(new_parser: NewParser) -> None:
    """Declares `gossipcar limit`."""
    text = "Count a request under a rate limit, and print how many more are allowed now."
    command = client_parser(new_parser, _run_limit, text, negative="the limit is reached")
    command.add_argument("key", metavar="KEY", type=utf8, help="what to limit, such as a user")
    command.add_argument(
        "max",
        metavar="MAX",
        type=int,
        help="number of requests allowed in each window; 1 can refuse a client that keeps the limit; instead, "
        "use put --if-absent --ttl SECONDS --wait all",
    )
    command.add_argument("per", metavar="SECONDS", type=int, help="length of the window")
    command.add_argument(
        "--cost",
        metavar="N",
        type=int,
        default=1,
        help="count the request as N; with 0, only ask whether another is allowed",
    )


def _run_limit(client: Client, args: Namespace) -> int:
    limit = client.limit(args.key, max=args.max, per=args.per, cost=args.cost)
    if not limit:
        return fail(f"the limit is reached; try again in {limit.retry_after} s", NEGATIVE)
    write(b"%d\n" % limit.available)
    return DONE


def declare_peers(new_parser: NewParser) -> None:
    """Declares `gossipcar peers`."""
    client_parser(new_parser, _run_peers, "Print the state of the node's peers, as JSON.")


def _run_peers(client: Client, _: Namespace) -> int:
    write(json.dumps(client.peers(), indent=1).encode() + b"\n")
    return DONE


def declare_stats(new_parser: NewParser) -> None:
    """Declares `gossipcar stats`."""
    client_parser(new_parser, _run_stats, "Print statistics of the node.")


def _run_stats(client: Client, _: Namespace) -> int:
    write(format_stats(client.stats()).encode())
    return DONE


def _add_ttl(command: ArgumentParser) -> None:
    command.add_argument("--ttl", metavar="SECONDS", type=duration, help="TTL: time after which the value expires")


def _add_wait(command: ArgumentParser) -> None:
    command.add_argument(
        "--wait", metavar="N|majority|all", type=peer_count, help="return when this many peers have acked the write"
    )
    command.add_argument("--timeout", metavar="SECONDS", type=duration, help="time limit for --wait, 0.75 by default")


def utf8(argument: str) -> str:
    """Returns a key argument as text, whatever the locale."""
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


def duration(argument: str) -> float:
    """Returns the seconds of a positive duration."""
    # Try `float` first, because it also parses exponents such as 1e-05, which scripts may pass.
    for convert in (float, to_seconds):
        with suppress(OverflowError, ValueError):
            seconds = convert(argument)
            if 0 < seconds < math.inf:
                return seconds
    raise ArgumentTypeError(f"{argument!r} is not a positive number of seconds, or a time such as 500ms, 30s or 1h30m")


def peer_count(argument: str) -> str:
    """Returns a valid argument of `--wait` unchanged."""
    if not re.fullmatch("[0-9]+|majority|all", argument):
        raise ArgumentTypeError(f"{argument!r} must be a number of peers, majority or all")
    return argument
