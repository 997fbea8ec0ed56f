"""The Redis command table: a `CommandSpec` for each supported command, which tells the dispatcher how to run it.

The commands of a connection, such as MULTI and SUBSCRIBE, have their rows here. `key_commands.py` has the other rows.
"""

from collections.abc import Callable
from functools import partial

from gossip.frontends.redis.commands import estimates
from gossip.frontends.redis.commands.key_commands import KEY_COMMANDS
from gossip.frontends.redis.commands.spec import (
    ALL_ARGS,
    ANY_NUMBER,
    Args,
    CommandSpec,
    InTransaction,
    having,
    unbounded,
    with_patterns,
)
from gossip.frontends.redis.resp.replies import Reply
from gossip.frontends.redis.session import Session
from gossip.keyspace.effect import ATOMIC, READ


def _subscription(run: Callable[..., Reply], min_args: int) -> CommandSpec:
    """Returns the command table's entry for a command with the handler `run` that subscribes or unsubscribes."""
    return CommandSpec(run, min_args, ANY_NUMBER, effect=having(READ), in_transaction=InTransaction.REFUSED)


def _control(max_args: int = 0) -> CommandSpec:
    """Returns the command table's entry for a command such as EXEC or QUIT, which runs at once even after MULTI."""
    return CommandSpec(run=None, min_args=0, max_args=max_args, in_transaction=InTransaction.RUNS)


def _script(writes: bool) -> CommandSpec:
    """Returns the command table's entry for EVAL or one of its variants, which `script_call.py` handles."""
    row = CommandSpec(None, 2, ANY_NUMBER, effect=having(ATOMIC), writes=writes, argument_work=unbounded)
    return row._replace(memory=lambda database, args: estimates.whole_values(database, _declared_keys(args)))


# The two numbers after a handler are the least and the most arguments that the command takes.
_SPECS: dict[bytes, CommandSpec] = {
    **KEY_COMMANDS,
    b"PUBLISH": CommandSpec(Session.publish, 2, 2),
    b"SUBSCRIBE": _subscription(Session.subscribe, 1),
    b"PSUBSCRIBE": _subscription(partial(Session.subscribe, is_pattern=True), 1)._replace(argument_work=unbounded),
    b"UNSUBSCRIBE": _subscription(Session.unsubscribe, 0),
    b"PUNSUBSCRIBE": _subscription(partial(Session.unsubscribe, is_pattern=True), 0),
    b"PUBSUB": CommandSpec(Session.pubsub, 1, ANY_NUMBER, effect=having(READ), argument_work=unbounded),
    b"EVAL": _script(writes=True),
    b"EVALSHA": _script(writes=True),
    b"EVAL_RO": _script(writes=False),
    b"EVALSHA_RO": _script(writes=False),
    b"SCRIPT": CommandSpec(Session.script, 1, ANY_NUMBER, argument_work=unbounded),
    b"MULTI": _control(),
    b"EXEC": _control(),
    b"DISCARD": _control(),
    b"RESET": _control(),
    b"QUIT": _control(max_args=ANY_NUMBER),
    b"WAIT": CommandSpec(None, 2, 2, in_transaction=InTransaction.REFUSED),
    b"WATCH": CommandSpec(None, 1, ANY_NUMBER, keys=ALL_ARGS, in_transaction=InTransaction.RUNS),
    b"UNWATCH": CommandSpec(Session.unwatch, 0, 0),
    b"PING": CommandSpec(Session.ping, 0, 1),
    b"ECHO": CommandSpec(Session.echo, 1, 1),
    b"SELECT": CommandSpec(Session.select, 1, 1),
    b"HELLO": CommandSpec(Session.hello, 0, ANY_NUMBER),
    b"AUTH": CommandSpec(Session.auth, 1, 2),
    b"CLIENT": CommandSpec(Session.client, 1, ANY_NUMBER),
    b"INFO": CommandSpec(Session.info, 0, ANY_NUMBER),
    b"CONFIG": CommandSpec(Session.config, 1, ANY_NUMBER, argument_work=with_patterns),
    b"COMMAND": CommandSpec(Session.command, 0, ANY_NUMBER),
}

COMMANDS = {name: spec._replace(label=name.decode().lower()) for name, spec in _SPECS.items()}
"""The spec of each supported command, by the command's name in upper case."""

PUBLISH, SELECT, SCRIPT = COMMANDS[b"PUBLISH"], COMMANDS[b"SELECT"], COMMANDS[b"SCRIPT"]

RUNS_SCRIPT = frozenset(("eval", "evalsha", "eval_ro", "evalsha_ro"))
"""The labels of the commands that run a script."""


def keys_of(command: CommandSpec, args: Args) -> Args:
    """Returns the keys among a command's arguments. For a script, these are the keys that the client has declared."""
    if command.label not in RUNS_SCRIPT:
        return args[command.keys]
    return _declared_keys(args)


def _declared_keys(args: Args) -> Args:
    count = args[1]
    return args[2 : 2 + int(count)] if count.isdigit() and len(count) < 20 else ()
