"""The commands that call a node's HTTP API through `gossip.client`, such as `get`, `put` and `watch`.

Each `run_*` function takes a client and the arguments that `main.py` has parsed, and returns the exit status.
"""

import base64
import json
import os
import re
import signal
import sys
from argparse import Namespace
from functools import cache
from typing import Any

from gossip.cli import DONE, FAILED, NEGATIVE, NOT_REACHABLE, WrongUsage, fail, warn, write, write_line
from gossip.cli.writers import describe_write, pod_names
from gossip.client import Client, ConditionFailed, Entry, NotConfirmed, NotReachable, RequestRefused

_TIMEOUT_SECONDS = 5.0
"""Request timeout of the commands, in seconds. It is longer than the client's default, because latency doesn't matter
here, and a bootstrapping node may hold a request for 4 s."""


def execute(args: Namespace) -> int:
    """Calls the command function `args.run` with a client. Maps client errors to a message and an exit status."""
    url, token = args.url or os.environ.get("GOSSIPCAR_URL") or _own_port(), _read_token(args.token_file)
    try:
        # `cache` prints each warning once, also if a command makes many requests.
        client = Client(url, _TIMEOUT_SECONDS, token, on_warning=cache(warn))
    except ValueError as error:
        raise WrongUsage(str(error)) from None
    try:
        with client:
            return int(args.run(client, args))
    except (ConditionFailed, NotConfirmed) as error:
        return fail(str(error), NEGATIVE)
    except NotReachable as error:
        return fail(str(error), NOT_REACHABLE)
    except RequestRefused as error:
        hint = "; name a file with the token in --token-file or GOSSIPCAR_TOKEN_FILE" if error.status == 401 else ""
        return fail(f"{error}{hint}", FAILED)


def _own_port() -> str | None:
    """Returns the port in the environment variable CLIENT_PORT, or None.

    In a node's container, it is that node's port.
    """
    # Accept only a number: for a Service named `client`, Kubernetes sets CLIENT_PORT=tcp://... in every pod.
    port = os.environ.get("CLIENT_PORT", "")
    return port if re.fullmatch("[1-9][0-9]*", port) else None


def _read_token(flag: str | None) -> str | None:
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


def run_get(client: Client, args: Namespace) -> int:
    """Runs `gossipcar get`: prints the values of keys, raw for one key, else as `key=value` or JSON lines."""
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


def run_put(client: Client, args: Namespace) -> int:
    """Runs `gossipcar put`: writes a value, optionally with a TTL, a condition, or a wait for acks."""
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


def run_delete(client: Client, args: Namespace) -> int:
    """Runs `gossipcar delete`: deletes the named keys, or all keys with a prefix."""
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


def run_take(client: Client, args: Namespace) -> int:
    """Runs `gossipcar take`: prints a key's value and deletes the key."""
    try:
        return _print_value(client.take(args.key, wait=args.wait, wait_timeout=args.timeout))
    except NotConfirmed as error:
        write(error.value or b"")  # the key is deleted, so this is the only copy of its value
        raise


def run_keys(client: Client, args: Namespace) -> int:
    """Runs `gossipcar keys`: prints the keys with a prefix, one per line, optionally with their values."""
    if args.values:
        for key, entry in client.entries(args.prefix):
            write(b"%b=%b\n" % (key.encode(), entry.value))
    else:
        for key in client.keys(args.prefix):
            write(key.encode() + b"\n")
    return DONE


def run_watch(client: Client, args: Namespace) -> int:
    """Runs `gossipcar watch`: prints a line of JSON for each change, until Ctrl-C."""
    signal.signal(signal.SIGINT, lambda *_: sys.exit(DONE))
    for event in client.watch(*args.keys, prefix=args.prefix, values=args.values):
        write_line(json.dumps({"event": event.kind, "id": event.id, **event.data}))
    return DONE


def run_publish(client: Client, args: Namespace) -> int:
    """Runs `gossipcar publish`: publishes a pub/sub message to a channel."""
    client.publish(args.channel, _read_value(args.message))
    return DONE


def run_subscribe(client: Client, args: Namespace) -> int:
    """Runs `gossipcar subscribe`: prints a line of JSON for each pub/sub message, until Ctrl-C."""
    signal.signal(signal.SIGINT, lambda *_: sys.exit(DONE))
    for channel, data in client.subscribe(*args.channels, pattern=args.pattern):
        write_line(json.dumps({"channel": channel, **_value_to_json(data)}))
    return DONE


def run_add(client: Client, args: Namespace) -> int:
    """Runs `gossipcar add`: adds to a counter and prints the new total."""
    write(b"%d\n" % client.add(args.key, args.n, args.ttl, wait=args.wait, wait_timeout=args.timeout))
    return DONE


def run_renew(client: Client, args: Namespace) -> int:
    """Runs `gossipcar renew`: sets a new TTL on a key."""
    return _status(client.renew(args.key, args.ttl, wait=args.wait, wait_timeout=args.timeout) is not None)


def run_limit(client: Client, args: Namespace) -> int:
    """Runs `gossipcar limit`: counts a request under a rate limit, and prints the remaining quota."""
    limit = client.limit(args.key, max=args.max, per=args.per, cost=args.cost)
    if not limit:
        return fail(f"the limit is reached; try again in {limit.retry_after} s", NEGATIVE)
    write(b"%d\n" % limit.available)
    return DONE


def run_peers(client: Client, _: Namespace) -> int:
    """Runs `gossipcar peers`: prints the node's report on its peers, as JSON."""
    write(json.dumps(client.peers(), indent=1).encode() + b"\n")
    return DONE


def run_stats(client: Client, _: Namespace) -> int:
    """Runs `gossipcar stats`: prints the node's statistics, as `name=value` lines."""
    for name, value in client.stats().items():
        write(f"{name}={value}\n".encode())
    return DONE
