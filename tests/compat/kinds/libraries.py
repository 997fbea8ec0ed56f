"""The default forms of libraries' session keys. TTLs and sizes are typical ones, and no library runs."""

import random
import string
import uuid
from typing import NamedTuple

from tests.support.caches import DAY, HOUR
from tests.support.full_map import Command

HEX, LOWER = "0123456789abcdef", string.ascii_lowercase + string.digits
MIXED = string.ascii_letters + string.digits
BASE32, BASE64 = string.ascii_uppercase + "234567", MIXED + "-_"
UUID = ""


class Library(NamedTuple):
    name: str
    prefix: str
    alphabet: str
    length: int
    ttl: int
    size: int
    is_hash: bool = False

    def key(self, user: int) -> str:
        rng = random.Random(f"{self.name} {user}")
        if self.alphabet == UUID:
            return f"{self.prefix}{uuid.UUID(int=rng.getrandbits(128), version=4)}"
        return self.prefix + "".join(rng.choices(self.alphabet, k=self.length))

    def log_in(self, user: int) -> list[Command]:
        key, value = self.key(user), b"s" * self.size
        if self.is_hash:
            return [("HSET", key, "data", value), ("EXPIRE", key, self.ttl)]
        return [("SETEX", key, self.ttl, value)]


NAMED = [
    Library("connect-redis", "sess:", BASE64, 32, DAY, 200),
    Library("Flask-Session", "session:", BASE64, 43, 31 * DAY, 100),
    Library("phpredis", "PHPREDIS_SESSION:", HEX, 32, 1_440, 300),
    Library("Spring Session", "spring:session:sessions:", UUID, 36, 1_800, 1_500, is_hash=True),
    Library("scs", "scs:session:", BASE64, 43, DAY, 200),
    Library("Litestar", "LITESTAR_sessions:", HEX, 64, 14 * DAY, 100),
    Library("Django", ":1:django.contrib.sessions.cache", LOWER, 32, 14 * DAY, 250),
    Library("Rails", "_session_id:2::", HEX, 64, 14 * DAY, 300),
    Library("Laravel 10", "laravel_database_laravel_cache_:", MIXED, 40, 2 * HOUR, 350),
    Library("Laravel 12", "laravel-database-laravel-cache-", MIXED, 40, 2 * HOUR, 350),
    Library("redistore", "session_", BASE32, 52, 30 * DAY, 150),
    Library("Symfony", "sf_s", HEX, 32, 1_440, 900),
    Library("oauth2-proxy", "_oauth2_proxy-", HEX, 32, 7 * DAY, 3_000),
    Library("MediaWiki", "wiki:MWSession:", LOWER, 32, HOUR, 600),
    Library("better-auth without a prefix", "", MIXED, 32, 7 * DAY, 600),
]
"""The libraries whose keys are named like sessions."""

WITH_FIRST_WORD = [
    Library("Laravel 11", "laravel_database_", MIXED, 40, 2 * HOUR, 350),
    Library("Magento", "sess_", LOWER, 26, 1_440, 1_500, is_hash=True),
    Library("aiohttp-session", "AIOHTTP_SESSION_", HEX, 32, DAY, 100),
    Library("better-auth", "better-auth:", MIXED, 32, 7 * DAY, 600),
    Library("Sa-Token", "satoken:login:token:", UUID, 36, 30 * DAY, 5),
]

BARE = [
    Library("ASP.NET Core", "", UUID, 36, 1_200, 600, is_hash=True),
    Library("koa-session", "", UUID, 36, DAY, 150),
    Library("Fiber 3", "", BASE64, 43, 1_800, 200),
    Library("Beego", "", HEX, 32, HOUR, 200),
    Library("Vert.x", "", HEX, 32, 1_800, 300),
    Library("Yii 2", "", HEX, 37, 1_440, 150),
    Library("Moodle", "", LOWER, 26, 8 * HOUR, 3_000),
]
"""The libraries whose keys are only an ID."""

LIBRARIES = NAMED + WITH_FIRST_WORD + BARE
