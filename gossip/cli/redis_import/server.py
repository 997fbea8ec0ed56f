"""The source as a whole: its kind, its statistics, its databases and their keys."""

import re
from collections.abc import Iterator, Sequence

from gossip.cli import WrongUsage
from gossip.cli.redis_import import SourceError
from gossip.cli.redis_import.connection import (
    MAX_REPLY_BYTES,
    TIMEOUT_SECONDS,
    TOO_LONG,
    Command,
    ErrorReply,
    Reply,
    SourceConnection,
)
from gossip.cli.redis_import.keys import MEMORY_SAMPLES, Key
from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.cli.redis_import.url import AUTH_VARIABLE, RedisUrl
from gossip.store.entries.value_types import STRING

SCAN_COUNT = 250
"""Number of keys that one SCAN asks for."""

_MAX_PROBED_DATABASES = 1_024
"""Number of databases that are tried one by one if INFO is forbidden."""

_NO_SENTINEL = (
    "import can't read through Redis Sentinel; name the master itself, whose address `SENTINEL "
    "GET-MASTER-ADDR-BY-NAME` returns"
)
_NO_CLUSTER = (
    "import can't read a Redis Cluster, whose keys are spread over several servers; copy them to a single Redis "
    "first, or move without them"
)
_CLUSTER_ERRORS = ("MOVED", "ASK", "CLUSTERDOWN")
_COMMAND_ERRORS = ("ERR", "NOPERM", "WRONGTYPE", "NOPROTO")
"""The codes of errors that concern one command. Any other, such as LOADING, says that the source can't be read."""
_RIGHTS = "+@read +select +info"


class Server:
    """A source that is a single Redis or Valkey server. Use it in a `with` block. Its methods raise SourceError."""

    def __init__(self, url: RedisUrl, timeout: float = TIMEOUT_SECONDS) -> None:
        """Connects and logs in. Refuses Sentinel and Cluster, and with WrongUsage a Gossipcar node."""
        self.url = url
        self._database = 0
        self._connection = SourceConnection(url, timeout)
        try:
            self._connection.log_in()
            self._check_kind()
        except BaseException:
            self._connection.close()
            raise

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def _check_kind(self) -> None:
        fields = self.info("server") or self._hello()
        if "gossipcar_version" in fields:
            raise WrongUsage(
                f"{self.url.address} is the Redis port of a Gossipcar node; name the Redis server that has the keys. "
                "To copy the map of another cluster, use `export`"
            )
        modes = {fields.get(name) for name in ("redis_mode", "server_mode", "mode")}
        if "sentinel" in modes:
            raise SourceError(f"{self.url.address}: {_NO_SENTINEL}")
        if "cluster" in modes:
            raise SourceError(f"{self.url.address}: {_NO_CLUSTER}")

    def warnings(self) -> Iterator[str]:
        """Yields the reasons for which the keys may not be those that the user expects."""
        if (self.info("replication") or {}).get("master_link_status") == "down":
            yield f"{self.url.address} is a replica that has lost its primary, so its data may be old: name the primary"

    def _hello(self) -> dict[str, str]:
        """Returns the text fields of the reply to HELLO, which no ACL can forbid; none before Redis 6."""
        reply = self.call("HELLO", 2)
        pairs = zip(reply[::2], reply[1::2], strict=False) if isinstance(reply, list) else ()
        return {_text(name): _text(value) for name, value in pairs if type(name) is type(value) is bytes}

    # Commands

    def call(self, *command: bytes | str | int, max_bytes: int = MAX_REPLY_BYTES) -> Reply:
        """Returns the reply to one command, as `pipeline` does."""
        return self.pipeline([command], max_bytes)[0]

    def pipeline(self, commands: Sequence[Command], max_bytes: int = MAX_REPLY_BYTES) -> list[Reply]:
        """Returns the replies to commands. An error that concerns only its command is returned as an ErrorReply."""
        replies = self._connection.pipeline(commands, max_bytes)
        for reply in replies:
            if isinstance(reply, ErrorReply):
                self._check_error(reply)
        return replies

    def _check_error(self, error: ErrorReply) -> None:
        address = self.url.address
        if error.code in _CLUSTER_ERRORS or "in cluster mode" in error.text:
            raise SourceError(f"{address}: {_NO_CLUSTER}")
        if error.code == "NOAUTH":
            raise SourceError(
                f"{address} needs a password; put it into the URL, as redis://:PASSWORD@HOST or "
                f"redis://USER:PASSWORD@HOST, or into {AUTH_VARIABLE}"
            )
        if error.code not in _COMMAND_ERRORS or "max number of clients" in error.text:
            raise SourceError(f"{address} can't be read now: {error.text}")

    def expect[T](self, kind: type[T], reply: Reply, command: str) -> T:
        """Returns the reply to a command that must succeed. Raises SourceError unless the reply is of this kind."""
        if isinstance(reply, kind):
            return reply
        if isinstance(reply, ErrorReply):
            advice = f"; give the user the rights {_RIGHTS}" if reply.code == "NOPERM" else ""
            raise SourceError(f"{self.url.address} refused {command}: {reply.text}{advice}")
        raise self.bad_reply(command, is_too_long=reply is TOO_LONG)

    def bad_reply(self, command: str, is_too_long: bool = False) -> SourceError:
        """Returns the error for a reply to `command` that the import can't use."""
        problem = "too long" if is_too_long else "not that of a Redis server"
        return SourceError(f"the reply of {self.url.address} to {command} is {problem}")

    def info(self, section: str) -> dict[str, str] | None:
        """Returns the fields of a section of INFO; None if the source won't tell."""
        reply = self.call("INFO", section)
        if not isinstance(reply, bytes) or not reply.strip():
            return None
        lines = (line.partition(":") for line in _text(reply).splitlines())
        return {name: value for name, colon, value in lines if colon and not name.startswith("#")}

    # Keys

    def databases(self) -> list[int]:
        """Returns the number of the URL's database, or else those of all databases that may have keys."""
        if self.url.database is not None:
            return [self.url.database]
        if (keyspace := self.info("keyspace")) is not None:
            # Database 0 is always read, because a proxy's INFO may list none.
            return sorted({0, *(int(name[2:]) for name in keyspace if re.fullmatch("db[0-9]{1,9}", name))})
        for number in range(1, _MAX_PROBED_DATABASES):
            reply = self.call("SELECT", number)
            if isinstance(reply, ErrorReply):
                if reply.code == "NOPERM":
                    raise SourceError(
                        f"{self.url.address} won't tell which databases have keys; end the URL with /0 to read only "
                        f"database 0, or give the user the rights {_RIGHTS}"
                    )
                return [*range(number)]
            self._database = number
        return [*range(_MAX_PROBED_DATABASES)]

    def scan(self) -> Iterator[list[Key]]:
        """Yields the keys of `databases` in pages, which may be empty. A page's database is selected until the next.

        Each key that exists during the whole scan is yielded. Rarely, one comes twice, if Redis shrinks its table.
        """
        for database in self.databases():
            if database != self._database:
                self.expect(bytes, self.call("SELECT", database), f"SELECT {database}")
                self._database = database
            cursor, previous = b"0", set[bytes]()
            while True:
                cursor, names = self.expect_page(self.call("SCAN", cursor, "COUNT", SCAN_COUNT), "SCAN")
                # After its table has shrunk, Redis repeats keys from just before the cursor.
                yield self._describe([name for name in dict.fromkeys(names) if name not in previous])
                previous = {*names}
                if cursor == b"0":
                    break

    def expect_page(self, reply: Reply, command: str) -> tuple[bytes, list[bytes]]:
        """Returns (cursor, strings) from the reply to SCAN, or to a command such as HSCAN."""
        cursor, strings, *_ = *self.expect(list, reply, command), None, None
        return self.expect(bytes, cursor, command), self.expect_strings(strings, command)

    def expect_strings(self, reply: Reply, command: str) -> list[bytes]:
        """Returns the reply to a command such as HGETALL. Raises SourceError unless it is an array of strings."""
        return [self.expect(bytes, string, command) for string in self.expect(list, reply, command)]

    def _describe(self, names: Sequence[bytes]) -> list[Key]:
        """Returns what the source says about these keys. Leaves out those that no longer exist."""
        replies = self.pipeline([(command, name) for name in names for command in ("TYPE", "PTTL")])
        keys = []
        for name, type_name, ttl in zip(names, replies[::2], replies[1::2], strict=True):
            if is_forbidden_key(type_name):
                keys.append(Key(self._database, name, ""))
            elif self.expect(bytes, type_name, "TYPE") != b"none" and self.expect(int, ttl, "PTTL") != -2:
                keys.append(Key(self._database, name, _text(type_name), None if ttl < 0 else ttl))
        return self._measure(keys)

    def _measure(self, keys: Sequence[Key]) -> list[Key]:
        """Returns the keys with their lengths, and for collections with their memory."""
        commands: list[Command] = []
        for key in keys:
            if key.type in SOURCE_TYPES:
                commands.append((SOURCE_TYPES[key.type].length_command, key.name))
                if key.type != STRING.name:
                    commands.append(("MEMORY", "USAGE", key.name, "SAMPLES", MEMORY_SAMPLES))
        replies, measured = iter(self.pipeline(commands)), []
        for key in keys:
            if key.type not in SOURCE_TYPES:
                measured.append(key)
                continue
            length, memory = next(replies), None if key.type == STRING.name else next(replies)
            if is_forbidden_key(length):
                measured.append(key._replace(type=""))
                continue
            # If the type has just changed, reading the value will show that.
            length = 0 if is_wrong_type(length) else self.expect(int, length, SOURCE_TYPES[key.type].length_command)
            measured.append(key._replace(length=length, memory_bytes=memory if isinstance(memory, int) else None))
        return measured


def is_forbidden_key(reply: Reply) -> bool:
    """Whether a reply says that the user may run the command, but not on this key."""
    return isinstance(reply, ErrorReply) and reply.code == "NOPERM" and "to access" in reply.text


def is_wrong_type(reply: Reply) -> bool:
    """Whether a reply says that the key has another type than the command needs."""
    return isinstance(reply, ErrorReply) and reply.code == "WRONGTYPE"


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
