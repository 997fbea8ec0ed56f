"""Runs a node as a process: command line, logging, signals and exit status. The node itself is in `gossip/node.py`."""

import argparse
import atexit
import logging
import os
import re
import select
import signal
import socket
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NoReturn, override

from gossip import __version__
from gossip.cli.source_argument import quote_unknown, without_passwords
from gossip.config.setting_warnings import USE_TOKEN_FILE
from gossip.config.settings import (
    DEFAULTS,
    ENVIRONMENT,
    SETTINGS,
    WITHOUT_KEYS,
    SettingError,
    Settings,
    add_flags,
    explain_pod_defaults,
    load_settings,
)
from gossip.container.allocator import configure_allocator
from gossip.frontends.limits import files_needed
from gossip.net.limits import raise_open_files_limit
from gossip.net.listen import PortUnavailable
from gossip.net.listener import Listener
from gossip.node import Node, open_node
from gossip.observability import logs
from gossip.observability.output import LineWriter
from gossip.parsing.address import ALL_INTERFACES, Address
from gossip.parsing.spelling import most_similar
from gossip.sync.peers.discovery import DnsUnavailable

STOPPED, CANNOT_START, BAD_SETTING = 0, 1, 2
"""Exit statuses of a node's process: a normal shutdown, a port or thread is unavailable, a setting is invalid."""

GIL_SWITCH_SECONDS = 0.0002
"""The GIL switch interval: seconds for which a thread may hold the GIL while another thread waits for it. With Python's
default of 5 ms, each receive and send of a request waits 5 ms while a peer's entries are merged. `bench/bootstrap.py`
measures the effect."""

_PASSWORD_FLAG = re.compile(r"--(requirepass|([a-z]+[-_])?password)\b")

_MAX_SUGGESTIONS = 4

_ABOUT = """\
Gossipcar shares an in-memory key-value map between the pods of an application.
It runs as a sidecar in each pod, and syncs with the others by gossip.
"""

log = logging.getLogger("gossipcar.node")


def main(argv: Sequence[str] | None = None, environ: Mapping[str, str] | None = None) -> int:
    """Runs a node until SIGTERM or SIGINT, and returns the exit status."""
    configure_allocator()
    signals = _receive_signals()
    errors = LineWriter(sys.stderr)
    # Flush the queued log lines when the process exits.
    atexit.register(errors.close)
    environ = os.environ if environ is None else environ
    try:
        settings = load_settings(_parser().parse(sys.argv[1:] if argv is None else argv), environ)
        handler = logs.configure(settings.log_level, settings.log_format, errors)
        if settings.access_log == WITHOUT_KEYS:
            logging.getLogger("gossipcar.access").addFilter(logs.remove_keys)
        threading.stack_size(settings.thread_stack_bytes)
        sys.setswitchinterval(GIL_SWITCH_SECONDS)
        # Ask for twice the needed file descriptors, because rejected connections stay open for a moment.
        raise_open_files_limit(2 * files_needed(settings))
        node = open_node(settings, environ)
    except SettingError as error:
        return _fail(errors, str(error), BAD_SETTING)
    except DnsUnavailable as error:
        setting = "SERVICE_DNS_NAME" if settings.service_dns_name else "READY_DNS_NAME"
        name = settings.service_dns_name or settings.ready_dns_name
        return _fail(errors, f"{setting}={name} cannot be looked up: {error}", BAD_SETTING)
    except PortUnavailable as error:
        return _fail(errors, _explain_port_error(error, settings), CANNOT_START)
    _announce(node, settings)
    try:
        node.start()
    except RuntimeError as error:
        return _fail(errors, f"{error}: raise the limit for threads (ulimit -u, or pids in a container)", CANNOT_START)
    identity = {"origin": f"{node.context.node_id:016x}", "pod": settings.my_pod_name, "cluster": settings.cluster_name}
    log.info("node is up", extra={**identity, "version": __version__})
    _wait_for_signal(signals, handler)
    # A second signal aborts the graceful shutdown, with the shell's exit status 128 + signal number. If the system
    # refuses another thread (RuntimeError), the node shuts down without this shortcut.
    with suppress(RuntimeError):
        threading.Thread(target=lambda: os._exit(128 + signals.recv(1)[0]), daemon=True).start()
    node.stop()
    handler.summarize_repeats()
    log.info("node is down", extra=identity)
    return STOPPED


class _Parser(argparse.ArgumentParser):
    """The parser of a node's flags. It raises SettingError instead of printing the usage and exiting."""

    @override
    def error(self, message: str) -> NoReturn:
        raise SettingError(f"{message}; see --help")

    def parse(self, argv: Sequence[str]) -> dict[str, str | None]:
        """Returns each flag's value (None if not given) by field name of `Settings`.

        Raises SettingError for an unknown flag.
        """
        try:
            flags, unknown = self.parse_known_args(argv)
        except SettingError as error:
            raise SettingError(without_passwords(str(error), argv)) from None
        for argument in unknown:
            # Report a password flag without its value: the error for unknown arguments would log the password.
            if match := _PASSWORD_FLAG.match(argument):
                raise SettingError(f"{match[0]} is not a setting; {USE_TOKEN_FILE}")
        if unknown and (command := _first_command(unknown)):
            raise SettingError(f"the command comes first: {self.prog} {command} ...; see {self.prog} {command} --help")
        if unknown:
            meant = _flags_meant_by(unknown[0])
            hint = f"did you mean {' or '.join(meant)}?" if meant else "see --help"
            message = f"unrecognized arguments: {quote_unknown(unknown, argv)}; {hint}"
            raise SettingError(without_passwords(message, argv))
        return vars(flags)

    @override
    def format_help(self) -> str:
        # Imported here, because only --help needs the commands, and a running node should not load them.
        from gossip.cli.main import COMMANDS

        usage, _, settings = super().format_help().partition("\n\n")
        commands = "".join(f"  {name:<11}{summary}\n" for name, (summary, _) in COMMANDS.items())
        return f"{_ABOUT}\n{usage}\n\ncommands (each has its own --help):\n{commands}\n{settings}"


def _first_command(arguments: Sequence[str]) -> str | None:
    """Returns the first argument that is the name of a command, such as `get`; None if there is none."""
    from gossip.cli.main import COMMANDS

    return next((argument for argument in arguments if argument in COMMANDS), None)


def _flags_meant_by(argument: str) -> list[str]:
    """Returns the flags that the user may have meant by an unknown argument, the likeliest first."""
    name = argument.partition("=")[0].lower().replace("_", "-").lstrip("-")
    flags = [setting.flag for setting in SETTINGS]
    if misspelled := most_similar(f"--{name}", flags, cutoff=0.9):
        return [misspelled]
    if longer := [flag for flag in flags if name and f"-{name}-" in f"{flag}-"]:
        # Whoever names only a protocol, as in --redis, most likely wants its port.
        return [f"--{name}-port"] if f"--{name}-port" in longer else longer[:_MAX_SUGGESTIONS]
    similar = most_similar(f"--{name}", flags, cutoff=0.8)
    return [similar] if similar else []


def _parser() -> _Parser:
    parser = _Parser(
        usage="%(prog)s [SETTING ...]         start a node\n       %(prog)s COMMAND [ARGUMENT ...]",
        epilog="Each setting is also an environment variable: CLIENT_PORT is --client-port. The flag overrides it. "
        "docs/reference/settings.md explains all of them.",
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"gossipcar {__version__}")
    add_flags(parser)
    return parser


def _explain_port_error(error: PortUnavailable, settings: Settings) -> str:
    """Returns the error message for a port that cannot be opened.

    The message names the flag that chooses another port. If REDIS_PORT or MEMCACHED_PORT came from the environment, it
    says how to turn the port off instead, because the node may have inherited the variable from an application.
    """
    name = error.name
    flag = "--" + name.lower().replace("_", "-")
    if name in ("REDIS_PORT", "MEMCACHED_PORT") and settings.sources[name.lower()] == ENVIRONMENT:
        advice = f"if the environment variable {name} is meant for another program, start the node with {flag}=''"
        return f"{error}; {advice}"
    return f"{error}; choose another port with {flag}"


def _fail(errors: LineWriter, message: str, status: int) -> int:
    """Writes a startup error to standard error as one line, flushes it, and returns `status` as the exit status."""
    errors.write(f"gossipcar: {' '.join(message.split())}\n")
    errors.close()
    return status


def _receive_signals() -> socket.socket:
    """Returns a socket that receives the number of each SIGTERM or SIGINT as a byte.

    A signal handler that sets a `threading.Event` could deadlock or be missed: Python runs handlers on the main thread,
    which may just have begun to wait for that event. A byte stays in the socket until it is read.
    """
    signals, wakeup = socket.socketpair()
    wakeup.setblocking(False)
    signal.set_wakeup_fd(wakeup.detach(), warn_on_full_buffer=False)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)
    return signals


def _wait_for_signal(signals: socket.socket, handler: logs.LogHandler) -> None:
    """Blocks until SIGTERM or SIGINT arrives. Meanwhile, logs a summary of repeated warnings once a minute."""
    while not select.select([signals], [], [], logs.SUMMARY_SECONDS)[0]:
        handler.summarize_repeats()
    signals.recv(1)


def _announce(node: Node, settings: Settings) -> None:
    """Prints or logs the node's listening addresses, and logs its settings and the warnings about them."""
    client_server = node.ports.servers["clients"][0]
    fallback = settings.client_port not in (0, client_server.port)
    remark = f" (this process may not open port {settings.client_port})" if fallback else ""
    peer_scheme = "https" if settings.peer_tls_cert else "http"
    schemes = {"clients": "http", "peers": peer_scheme, "health": "http", "memcached": "memcached", "redis": "redis"}
    listening = {
        port: _urls(node.ports.servers[port], scheme) for port, scheme in schemes.items() if node.ports.servers[port]
    }
    listening["clients"] += remark
    lines = "".join(f"gossipcar: {audience} at {urls}\n" for audience, urls in listening.items())
    if sys.stdout is not None and sys.stdout.isatty():
        host, port = client_server.server_address[:2]
        is_local = host in (ALL_INTERFACES, "0.0.0.0", "127.0.0.1")  # noqa: S104
        url = f"http://{Address('localhost' if is_local else str(host), port)}/map?k=greeting"
        lines += f"gossipcar: to write, run  curl -X PUT -d hello '{url}'\ngossipcar: to read, run   curl '{url}'\n"
    if settings.log_format == "json" or not _print(lines):
        for audience, urls in listening.items():
            log.info("listening", extra={"for": audience, "at": urls})
    for source, values in settings.by_source().items():
        write = log.debug if source == DEFAULTS else log.info
        write("settings", extra={"from": source, **values})
    if settings.is_in_pod or settings.service_dns_name:
        log.info("rollouts", extra=explain_pod_defaults(settings))
    if settings.ignored:
        log.info("environment variables ignored, because Kubernetes made them from Services", extra=settings.ignored)
    for warning in node.ports.status.setting_warnings:
        log.warning(warning.text)


def _print(lines: str) -> bool:
    """Writes lines to standard output. Returns False if standard output is closed, or is not read within a timeout."""
    output = LineWriter(sys.stdout)
    output.write(lines)
    return output.close()


def _urls(servers: Sequence[Listener], scheme: str) -> str:
    """Returns the URLs at which `servers` listen, joined by "and", for the startup message."""
    urls = []
    for server in servers:
        host = str(server.server_address[0])
        remark = " (all addresses)" if host in (ALL_INTERFACES, "0.0.0.0") else ""  # noqa: S104
        urls.append(f"{scheme}://{Address(host, server.port)}{remark}")
    return " and ".join(urls)
