"""What a client has chosen for its connection, and the commands for that."""

import logging
from functools import partial

from gossip.command_port.connection import Deferred
from gossip.command_port.login import Login
from gossip.command_port.port import Port
from gossip.pubsub.broker import TooManyChannels, TooManySubscriptions
from gossip.redis.database import Database, check_pattern
from gossip.redis.replies import OK, OverLimit, Refused, Reply, Several, Status, Unsupported
from gossip.redis.subscriber import Subscriber

VERSION = "7.2.0"
"""The version of Redis that clients are told. Some refuse to work with older ones."""

MAX_NAME_BYTES = 1024
"""The longest name of a client."""

_KEYSPACE_EVENTS = (b"__keyspace@", b"__keyevent@")

log = logging.getLogger("gossipcar.serving")


class Session:
    """The state of one connection. The methods are commands (see `Database`)."""

    def __init__(self, port: Port, client_id: int, database: Database, login: Login, subscriber: Subscriber) -> None:
        self._port = port
        self._services = port.services
        self._channels = port.services.broker
        self._login = login
        self._subscriber = subscriber
        self._id = client_id
        self._name = b""
        self.database = database
        self.is_resp3 = False
        self.has_failed_watch = False
        """Whether a WATCH was refused. The next EXEC must fail then, because some clients ignore that error."""

    def unwatch(self) -> Reply:
        self.has_failed_watch = False
        return OK

    def auth(self, *words: bytes) -> Reply:
        """The token is the password. There are no users, so any name will do."""
        if not self._login.accept(words[-1]):
            raise Refused("WRONGPASS invalid username-password pair or user is disabled.")
        if not self._login.is_required:
            log.warning("a Redis client sent a password, but this node accepts any; set CLIENT_TOKEN_FILE to check it")
        return OK

    def hello(self, *words: bytes) -> Reply:
        if words and words[0] not in (b"2", b"3"):
            raise Refused("NOPROTO unsupported protocol version")
        options, name = words[1:], None
        while options:
            option = options[0].upper()
            if option == b"AUTH" and len(options) >= 3:
                self.auth(options[2])
                options = options[3:]
            elif option == b"SETNAME" and len(options) >= 2:
                name, options = options[1], options[2:]
            else:
                raise Refused(f"ERR Syntax error in HELLO option '{option[:50].decode(errors='replace')}'")
        if not self._login.is_valid():
            raise Refused("NOAUTH the node wants a token: HELLO 3 AUTH default <token>")
        if name is not None:
            self._set_name(name)
        if words:
            self.is_resp3 = words[0] == b"3"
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
        self.database = self.database.select(number)
        return OK

    # Pub/sub

    def publish(self, channel: bytes, data: bytes) -> Reply | Deferred[Reply]:
        """Slows a fast publisher down, because clients don't expect PUBLISH to fail."""
        receivers = self._channels.try_publish(channel, data)
        return Deferred(partial(self._channels.publish, channel, data)) if receivers is None else receivers

    def subscribe(self, *names: bytes, is_pattern: bool = False) -> Reply:
        if any(name.startswith(_KEYSPACE_EVENTS) for name in names):
            # An error would end applications that can do without the events.
            command = "psubscribe" if is_pattern else "subscribe"
            self._port.report_refusal(command, "Gossipcar has no keyspace notifications; this channel stays silent")
        try:
            return Several(self._subscriber.subscribe(names, is_pattern))
        except TooManySubscriptions as error:
            raise OverLimit(str(error)) from None

    def unsubscribe(self, *names: bytes, is_pattern: bool = False) -> Reply:
        return Several(self._subscriber.unsubscribe(names, is_pattern))

    def pubsub(self, action: bytes, *names: bytes) -> Reply:
        """NUMSUB counts the subscribers in all pods: socket.io waits for so many answers."""
        channels = self._channels
        if action.upper() == b"NUMSUB":
            try:
                return [part for pair in zip(names, channels.subscribers(*names), strict=True) for part in pair]
            except TooManyChannels as error:
                raise OverLimit(str(error)) from None
        if action.upper() == b"CHANNELS":
            return channels.names(check_pattern(names[0])) if names else channels.names()
        if action.upper() == b"NUMPAT":
            return channels.pattern_count
        raise Refused(f"ERR unknown subcommand '{action[:50].decode(errors='replace')}' of PUBSUB")

    # The connection itself

    def ping(self, *words: bytes) -> Reply:
        if self._subscriber.subscriptions and not self.is_resp3:
            return [b"pong", words[0] if words else b""]
        return words[0] if words else Status(b"PONG")

    def echo(self, word: bytes) -> Reply:
        return word

    def reset(self) -> Reply:
        self._login.reset()
        self._name, self.is_resp3, self.has_failed_watch = b"", False, False
        self.database = self.database.select(b"0")
        return Status(b"RESET")

    def _set_name(self, name: bytes) -> None:
        if len(name) > MAX_NAME_BYTES:
            raise OverLimit(f"the name is too long (limit {MAX_NAME_BYTES} bytes)")
        self._name = name

    def client(self, action: bytes, *words: bytes) -> Reply:
        action = action.upper()
        if action == b"SETNAME" and len(words) == 1:
            self._set_name(words[0])
        elif action == b"GETNAME":
            return self._name or None
        elif action == b"ID":
            return self._id
        elif action in (b"TRACKING", b"CACHING"):
            raise Unsupported("Gossipcar has no client-side caching; turn it off, as each read is local anyway")
        elif action not in (b"SETINFO", b"NO-EVICT", b"NO-TOUCH"):
            raise Refused(f"ERR unknown subcommand '{action[:50].decode(errors='replace')}' of CLIENT")
        return OK

    def info(self, *_: bytes) -> Reply:
        """Tells what clients look at before they begin, and what monitoring shows."""
        services, store, metrics = self._services, self._services.store, self._services.metrics
        found = {
            "redis_version": VERSION,
            "redis_mode": "standalone",
            "role": "master",
            "loading": 0 if services.bootstrap.serves_reads else 1,
            "uptime_in_seconds": int(services.uptime),
            "connected_clients": services.connections().get("redis", 0),
            "used_memory": store.total_bytes,
            "maxmemory": store.limits.store_bytes,
            "maxmemory_policy": "volatile-lru",
            "total_commands_processed": metrics.redis_commands.good + metrics.redis_commands.bad,
            "keyspace_hits": metrics.cache_hits.total,
            "keyspace_misses": metrics.cache_misses.total,
            "evicted_keys": store.cache.evictions,
        }
        return "".join(["# Server\r\n", *(f"{name}:{value}\r\n" for name, value in found.items())]).encode()

    def config(self, action: bytes, *_: bytes) -> Reply:
        """Has the code ERR, because libraries try CONFIG SET when they connect, and go on without it."""
        if action.upper() == b"GET":
            return {}
        raise Refused("ERR Gossipcar has no CONFIG SET, and none of the settings of Redis", is_reported=True)

    def command(self, *words: bytes) -> Reply:
        """Tools ask for descriptions of commands, and work without."""
        return {b"DOCS": {}, b"COUNT": 0}.get(words[0].upper() if words else b"", [])
