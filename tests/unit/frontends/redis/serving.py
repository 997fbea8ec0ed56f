"""An in-process node with a Redis port."""

import itertools
from contextlib import AbstractContextManager
from functools import partial

from gossip.frontends.redis.connection import RedisConnection
from gossip.frontends.redis.scripts.engine import ScriptEngine
from tests.support.resp import Client, connected
from tests.unit.frontends.connection.command_port import CommandPort


class Redis(CommandPort):
    protocol = "redis"

    def _connections(self, port):
        return partial(RedisConnection, port, itertools.count(1), ScriptEngine()), self.metrics.redis_commands

    def client(self) -> AbstractContextManager[Client]:
        return connected(self.server.port)


serving = Redis
