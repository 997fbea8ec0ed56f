"""Sorts the commands in a Redis server's `INFO commandstats` by what a node does with them.

A command's name is in lower case. From Redis 7 on, it includes the subcommand: `client|tracking`.
"""

from gossip.frontends.redis.command_table import COMMANDS, RUNS_SCRIPT
from gossip.frontends.redis.commands.unsupported import (
    CLIENT_CACHING,
    NEWER_THAN_REDIS_7,
    NO_CLIENT_CACHING,
    PROBES,
    UNSUPPORTED,
)

_OF_OPERATORS = {name.decode().lower() for name in PROBES} | {
    *("bgrewriteaof", "bgsave", "lastsave", "save", "shutdown"),
    *("commandlog", "debug", "hotkeys", "lolwut", "object", "pfdebug", "pfselftest"),
    *("asking", "failover", "psync", "replconf", "replicaof", "slaveof", "sync"),
    *("dump", "migrate", "restore", "restore-asking", "function|dump", "function|list", "function|stats"),
    "hpttl",  # `import` sends it; an application that does so also sets the TTLs, with a refused command
    *("host_", "post"),  # how Redis 6 counts HTTP requests to its port
}
"""The commands of monitoring, replication and administration. An application works without them."""

_NO_SUCH_COMMAND = "Gossipcar has no such command; do without it, or keep this use on Redis"


def refusal(name: str) -> str:
    """Returns why a node refuses a command, and what to use instead; empty if it runs it, or only operators need it."""
    command, _, subcommand = name.upper().encode().partition(b"|")
    if name in _OF_OPERATORS or name.partition("|")[0] in _OF_OPERATORS:
        return ""
    if command not in COMMANDS:
        return UNSUPPORTED.get(command, _NO_SUCH_COMMAND)
    # The other subcommands that a node lacks are for operators, such as CLIENT LIST and CONFIG SET.
    if command == b"CLIENT" and subcommand in CLIENT_CACHING:
        return NO_CLIENT_CACHING
    return _NO_SUCH_COMMAND if name == "client|reply" else ""


def may_fall_back(name: str) -> bool:
    """Returns whether Redis 7.0 lacks the command, too, so that a library may use older commands instead."""
    return name.upper().encode() in NEWER_THAN_REDIS_7


def is_replicated(name: str) -> bool:
    """Returns whether each pod would process the command. False for scripts, whose commands Redis counts, too."""
    return name == "publish" or (writes(name) and name not in RUNS_SCRIPT)


def writes(name: str) -> bool:
    """Returns whether a node runs the command, and the command may change a key."""
    spec = COMMANDS.get(name.upper().encode())
    return spec is not None and spec.writes
