"""The state of a Redis connection (database, RESP version, name), and the commands that do not access keys."""

import logging

from gossip.frontends.connection.login import Login
from gossip.frontends.connection.port import Port
from gossip.frontends.redis.commands.arguments import check_pattern
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.info import VERSION, find_settings, render_info
from gossip.frontends.redis.commands.unsupported import CLIENT_CACHING, NO_CLIENT_CACHING, with_alternative
from gossip.frontends.redis.resp.replies import (
    OK,
    CommandError,
    MultiReply,
    OverLimit,
    Reply,
    SimpleString,
    Unsupported,
)
from gossip.frontends.redis.scripts.engine import ScriptEngine
from gossip.frontends.redis.subscriber import Subscriber
from gossip.frontends.redis.watch import WatchedKeys
from gossip.net.blocking import about_to_block
from gossip.pubsub.broker import TooManyChannels, TooManySubscriptions

MAX_CLIENT_NAME_BYTES = 1024
"""The most bytes in a name that CLIENT SETNAME accepts."""

_KEYSPACE_EVENTS = (b"__keyspace@", b"__keyevent@")

log = logging.getLogger("gossipcar.serving")


class Session:
    """The state of one Redis connection.

    The public methods are command handlers: they take a command's arguments, and return its reply or raise
    CommandError.
    """

    def __init__(
        self,
        port: Port,
        client_id: int,
        database: Database,
        login: Login,
        subscriber: Subscriber,
        scripts: ScriptEngine,
    ) -> None:
        self._port = port
        self._services = port.services
        self._broker = port.services.broker
        self._login = login
        self._subscriber = subscriber
        self._id = client_id
        self._name = b""
        port.services.metrics.redis_connections.add()
        self.database = database
        self.scripts = scripts
        self.is_resp3 = False
        self.watched = WatchedKeys()

    def unwatch(self) -> Reply:
        """UNWATCH: stops watching all keys."""
        self.watched.clear()
        return OK

    def auth(self, *args: bytes) -> Reply:
        """AUTH: authenticates with a client token as the password. A user name is ignored, as there are no users."""
        if not self._login.accept(args[-1]):
            raise CommandError("WRONGPASS invalid username-password pair or user is disabled.")
        if not self._login.is_required:
            log.warning("a Redis client sent a password, but this node accepts any; set CLIENT_TOKEN_FILE to check it")
        return OK

    def hello(self, *args: bytes) -> Reply:
        """HELLO: selects RESP2 or RESP3, optionally authenticates and names the client, and describes the server."""
        if args and args[0] not in (b"2", b"3"):
            raise CommandError("NOPROTO unsupported protocol version")
        options, name = args[1:], None
        while options:
            option = options[0].upper()
            if option == b"AUTH" and len(options) >= 3:
                self.auth(options[2])
                options = options[3:]
            elif option == b"SETNAME" and len(options) >= 2:
                name, options = options[1], options[2:]
            else:
                raise CommandError(f"ERR Syntax error in HELLO option '{option[:50].decode(errors='replace')}'")
        if not self._login.is_valid():
            raise CommandError("NOAUTH the node wants a token: HELLO 3 AUTH default <token>")
        if name is not None:
            self._set_name(name)
        if args:
            self.is_resp3 = args[0] == b"3"
        return {
            b"server": b"redis",
            b"version": VERSION.encode(),
            b"proto": 3 if self.is_resp3 else 2,
            b"id": self._id,
            b"mode": b"standalone",
            b"role": b"master",
            b"modules": [],
        }

    def select(self, number: bytes) -> Reply:
        """SELECT: switches the connection to another numbered database."""
        self.database = self.database.select(number)
        return OK

    def script(self, action: bytes, *args: bytes) -> Reply:
        """SCRIPT: loads, looks up or removes scripts in this node's script cache."""
        return self.scripts.command(action, *args)

    # Pub/sub

    def publish(self, channel: bytes, data: bytes) -> Reply:
        """PUBLISH: sends a message to a channel, and returns the number of receivers.

        If the broker is at capacity, the command waits: clients expect backpressure, not an error.
        """
        receivers = self._broker.try_publish(channel, data, may_be_long=False)
        if receivers is not None:
            return receivers
        about_to_block()
        return self._broker.publish(channel, data)

    def subscribe(self, *names: bytes, is_pattern: bool = False) -> Reply:
        """SUBSCRIBE and PSUBSCRIBE: subscribes to channels or patterns, and returns a confirmation for each."""
        if any(name.startswith(_KEYSPACE_EVENTS) for name in names):
            # Redis announces key changes on these channels (keyspace notifications), but Gossipcar does not. Subscribe
            # anyway, because an error would crash applications for which the announcements are optional.
            command = "psubscribe" if is_pattern else "subscribe"
            self._port.report_refusal(command, "Gossipcar has no keyspace notifications; this channel stays silent")
        try:
            return MultiReply(self._subscriber.subscribe(names, is_pattern))
        except TooManySubscriptions as error:
            raise OverLimit(str(error)) from None

    def unsubscribe(self, *names: bytes, is_pattern: bool = False) -> Reply:
        """UNSUBSCRIBE and PUNSUBSCRIBE: ends subscriptions, and returns a confirmation for each."""
        if not names and self._subscriber.has_many:
            about_to_block()
        return MultiReply(self._subscriber.unsubscribe(names, is_pattern))

    def pubsub(self, action: bytes, *names: bytes) -> Reply:
        """PUBSUB NUMSUB, CHANNELS and NUMPAT: describes the current subscriptions.

        NUMSUB counts the subscribers on all nodes, because Socket.IO waits for one response from each subscriber.
        """
        broker = self._broker
        if action.upper() == b"NUMSUB":
            try:
                counts = broker.subscribers(*names)
            except TooManyChannels as error:
                raise OverLimit(str(error)) from None
            flat: list[Reply] = []
            for name, count in zip(names, counts, strict=True):
                flat += (name, count)
            return flat
        if action.upper() == b"CHANNELS":
            return broker.names(check_pattern(names[0])) if names else broker.names()
        if action.upper() == b"NUMPAT":
            return broker.pattern_count
        raise CommandError(f"ERR unknown subcommand '{action[:50].decode(errors='replace')}' of PUBSUB")

    # Connection and server commands

    def ping(self, *args: bytes) -> Reply:
        """PING: returns PONG or the argument. A RESP2 subscriber gets an array, which looks like a pub/sub event."""
        if self._subscriber.subscriptions and not self.is_resp3:
            return [b"pong", args[0] if args else b""]
        return args[0] if args else SimpleString(b"PONG")

    def echo(self, arg: bytes) -> Reply:
        """ECHO: returns the argument."""
        return arg

    def reset(self) -> Reply:
        """Handles part of Redis' RESET: logs out, clears the client's name, and returns to RESP2 and database 0."""
        self._login.reset()
        self._name, self.is_resp3 = b"", False
        self.database = self.database.select(b"0")
        return SimpleString(b"RESET")

    def _set_name(self, name: bytes) -> None:
        if len(name) > MAX_CLIENT_NAME_BYTES:
            raise OverLimit(f"the name is too long (limit {MAX_CLIENT_NAME_BYTES} bytes)")
        self._name = name

    def client(self, action: bytes, *args: bytes) -> Reply:
        """CLIENT: handles SETNAME, GETNAME and ID; accepts and ignores SETINFO, NO-EVICT and NO-TOUCH."""
        action = action.upper()
        if action == b"SETNAME" and len(args) == 1:
            self._set_name(args[0])
        elif action == b"GETNAME":
            return self._name or None
        elif action == b"ID":
            return self._id
        elif action in CLIENT_CACHING:
            raise Unsupported(NO_CLIENT_CACHING)
        elif action not in (b"SETINFO", b"NO-EVICT", b"NO-TOUCH"):
            error = f"ERR unknown subcommand '{action[:50].decode(errors='replace')}' of CLIENT"
            raise CommandError(with_alternative(error, b"CLIENT " + action))
        return OK

    def info(self, *sections: bytes) -> Reply:
        """INFO: returns the node's statistics, all or of the named sections."""
        return render_info(self._services, sections)

    def config(self, action: bytes, *patterns: bytes) -> Reply:
        """CONFIG: returns the settings that match a glob pattern for GET, and refuses other subcommands.

        The error's code is ERR, not UNSUPPORTED, because libraries try CONFIG SET on connect and go on after ERR.
        """
        if action.upper() == b"GET":
            return find_settings(self._services, patterns)
        raise CommandError(
            "ERR Gossipcar has no CONFIG SET; its settings, such as EVICTION_POLICY, are environment variables",
            is_reported=True,
        )

    def command(self, *args: bytes) -> Reply:
        """COMMAND: returns an empty command table. Tools such as redis-cli ask for it, and work without it."""
        empty: dict[bytes, Reply] = {b"DOCS": {}, b"COUNT": 0}
        return empty.get(args[0].upper() if args else b"", [])
