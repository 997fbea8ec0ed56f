"""The page views of web frameworks and rate limiters: the commands that each library sends, and their right replies.

The commands and TTLs were recorded at a Redis server, except those of ASP.NET Core and Spring Session, which follow
the libraries' sources. Keys have the libraries' default prefixes, because a key's name decides its order of eviction.
"""

import hashlib
import itertools
import random
import secrets
import string
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from bench.load import Exchange, Workload
from bench.workloads.checks import parsed_reply
from bench.workloads.redis import Command
from tests.support.resp import encode

USERS = 101
"""A prime, so that a user's views go to changing pods. At 200 views a second, a user returns after half a second, so a
node can't merge two writes of one session into one push."""
OK = "+OK"
WINDOW_SECONDS = 3600
"""The rate limiters' window. It outlasts a measurement, so that each count is known."""


class Step(NamedTuple):
    """A command, with its right reply or a function that says whether a reply is right."""

    command: Command
    expected: object

    def accepts(self, reply: object) -> bool:
        return self.expected(reply) if callable(self.expected) else reply == self.expected

    def exchange(self) -> Exchange:
        return Exchange(encode(*self.command), parsed_reply(self.accepts))


@dataclass
class User:
    """A logged-in user, with the state that the server must have for that user."""

    key: str
    session: bytes
    views: int
    """Number of page views so far, including the current one. A rate limiter's counter has this value."""
    accessed_at: bytes = b""
    """Spring's field `lastAccessedTime`."""

    def change_session(self) -> bytes:
        """Changes the session's last bytes, as a new timestamp does, and returns the session."""
        self.session = self.session[:-10] + b"%010d" % self.views
        return self.session


Steps = Callable[[User], Iterator[Step]]


class View(NamedTuple):
    """One library's traffic. `log_in` and `steps` update the user to the state after their commands."""

    make_key: Callable[[], str]
    log_in: Steps
    steps: Steps
    has_session: bool = True


def random_id(length: int) -> str:
    return "".join(random.choices(string.ascii_letters + string.digits, k=length))


# Sessions that are strings


def string_session(prefix: str, id_length: int, ttl_seconds: int, steps: Callable[[User, int], Iterator[Step]]) -> View:
    """Returns the view of a library that stores a session as one string. `steps` also gets the TTL."""

    def log_in(user: User) -> Iterator[Step]:
        yield Step(("SET", user.key, user.session, "EX", ttl_seconds), OK)

    return View(lambda: prefix + random_id(id_length), log_in, lambda user: steps(user, ttl_seconds))


def read_session(user: User) -> Step:
    return Step(("GET", user.key), user.session)


def extend_ttl(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield read_session(user)
    yield Step(("EXPIRE", user.key, ttl_seconds), 1)


def rewrite_same_bytes(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield read_session(user)
    yield Step(("SET", user.key, user.session, "EX", ttl_seconds), OK)


def scs(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield read_session(user)
    if user.views % 4 == 0:  # Go encodes a map in random order, which changed the bytes in 9 of 40 recorded views.
        user.change_session()
    yield Step(("SET", user.key, user.session, "PX", ttl_seconds * 1000 - 1), OK)


def only_read(user: User, _: int) -> Iterator[Step]:
    yield read_session(user)


def only_write(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield Step(("SETEX", user.key, ttl_seconds, user.change_session()), OK)


def symfony(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield read_session(user)
    yield Step(("SETEX", user.key, ttl_seconds, user.change_session()), OK)


def laravel(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield Step(("SELECT", 0), OK)
    yield read_session(user)
    yield Step(("SETEX", user.key, ttl_seconds, user.change_session()), OK)


def rails(user: User, ttl_seconds: int) -> Iterator[Step]:
    yield read_session(user)
    yield read_session(user)
    yield Step(("SET", user.key, user.change_session(), "PX", ttl_seconds * 1000), OK)


# Sessions that are hashes

ASP_NET_TTL_SECONDS, SPRING_TTL_SECONDS = 1200, 1800
ASP_NET_EXPIRIES = {"absexp": b"-1", "sldexp": b"%d" % (ASP_NET_TTL_SECONDS * 10**7)}  # in ticks of 100 ns
JAVA_NUMBER_BYTES = 82
"""The length of a `Long` in Java's serialization."""


def flattened(fields: dict) -> list[bytes | str]:
    return [word for field in fields.items() for word in field]


def asp_net_log_in(user: User) -> Iterator[Step]:
    yield Step(("HMSET", user.key, *flattened(ASP_NET_EXPIRIES), "data", user.session), OK)
    yield Step(("EXPIRE", user.key, ASP_NET_TTL_SECONDS), 1)


def asp_net(user: User) -> Iterator[Step]:
    yield Step(("HMGET", user.key, *ASP_NET_EXPIRIES, "data"), [*ASP_NET_EXPIRIES.values(), user.session])
    yield Step(("EXPIRE", user.key, ASP_NET_TTL_SECONDS), 1)
    yield Step(("HMGET", user.key, *ASP_NET_EXPIRIES), [*ASP_NET_EXPIRIES.values()])
    yield Step(("EXPIRE", user.key, ASP_NET_TTL_SECONDS), 1)


def java_number(number: int) -> bytes:
    return number.to_bytes(JAVA_NUMBER_BYTES, "big")


def spring_fields(user: User) -> dict[bytes, bytes]:
    return {
        b"creationTime": java_number(0),
        b"maxInactiveInterval": java_number(SPRING_TTL_SECONDS),
        b"lastAccessedTime": user.accessed_at,
        b"sessionAttr:SPRING_SECURITY_CONTEXT": user.session,
    }


def spring_read(user: User) -> Step:
    fields = spring_fields(user)

    def has_fields(reply: object) -> bool:
        return isinstance(reply, list) and dict(zip(reply[::2], reply[1::2], strict=True)) == fields

    return Step(("HGETALL", user.key), has_fields)


def spring_save(user: User, other_fields: dict[bytes, bytes]) -> Iterator[Step]:
    now_ms = time.time_ns() // 10**6
    user.accessed_at = java_number(now_ms)
    yield Step(("HMSET", user.key, *flattened(other_fields | {b"lastAccessedTime": user.accessed_at})), OK)
    yield Step(("PEXPIREAT", user.key, now_ms + SPRING_TTL_SECONDS * 1000), 1)


def spring_log_in(user: User) -> Iterator[Step]:
    yield from spring_save(user, spring_fields(user))


def spring(user: User) -> Iterator[Step]:
    yield spring_read(user)
    yield Step(("EXISTS", user.key), 1)
    yield from spring_save(user, {})
    yield spring_read(user)
    yield Step(("EXISTS", user.key), 1)


# Rate limiters, within a window that has begun

EXPRESS_SCRIPT = """local windowMs = tonumber(ARGV[1])
local timeToExpire = redis.call("PTTL", KEYS[1])
if timeToExpire <= 0 then
redis.call("SET", KEYS[1], 1, "PX", windowMs)
return { 1, windowMs }
end
local totalHits = redis.call("INCR", KEYS[1])
return { totalHits, timeToExpire }"""

FLASK_SCRIPT = """local amount = tonumber(ARGV[2])
local current = redis.call("incrby", KEYS[1], amount)
if tonumber(current) == amount then
    redis.call("expire", KEYS[1], ARGV[1])
end
return current"""

LARAVEL_SCRIPT = "return redis.call('exists',KEYS[1])<1 and redis.call('setex',KEYS[1],ARGV[2],ARGV[1])"

SCRIPT_HASHES = {script: hashlib.sha1(script.encode()).hexdigest() for script in (EXPRESS_SCRIPT, FLASK_SCRIPT)}
"""The scripts that each connection's server must have loaded, each with its name for `EVALSHA`."""


def begin_window(user: User) -> Iterator[Step]:
    yield Step(("INCRBY", user.key, user.views), user.views)
    yield Step(("EXPIRE", user.key, WINDOW_SECONDS), 1)


def rate_limiter(prefix: str, steps: Steps, log_in: Steps = begin_window) -> View:
    return View(lambda: prefix + random_id(32), log_in, steps, has_session=False)


def count(user: User) -> Step:
    return Step(("INCRBY", user.key, 1), user.views)


def express_rate_limit(user: User) -> Iterator[Step]:
    hits = user.views

    def has_hits_and_ttl(reply: object) -> bool:
        return isinstance(reply, list) and reply[0] == hits and 0 < reply[1] <= WINDOW_SECONDS * 1000

    yield Step(("EVALSHA", SCRIPT_HASHES[EXPRESS_SCRIPT], 1, user.key, WINDOW_SECONDS * 1000), has_hits_and_ttl)


def rack_attack(user: User) -> Iterator[Step]:
    yield Step(("GET", user.key), b"%d" % (user.views - 1))
    yield count(user)
    yield Step(("TTL", user.key), lambda reply: isinstance(reply, int) and 0 < reply <= WINDOW_SECONDS)


def django_ratelimit(user: User) -> Iterator[Step]:
    yield Step(("SET", user.key, 1, "EX", WINDOW_SECONDS, "NX"), None)
    yield Step(("EXISTS", user.key), 1)
    yield count(user)


def flask_limiter(user: User) -> Iterator[Step]:
    yield Step(("EVALSHA", SCRIPT_HASHES[FLASK_SCRIPT], 1, user.key, WINDOW_SECONDS, 1), user.views)


def laravel_begin_window(user: User) -> Iterator[Step]:
    yield Step(("SETEX", f"{user.key}:timer", WINDOW_SECONDS, int(time.time()) + WINDOW_SECONDS), OK)
    yield from begin_window(user)


def laravel_throttle(user: User) -> Iterator[Step]:
    yield Step(("GET", user.key), b"%d" % (user.views - 1))
    ends_at = int(time.time()) + WINDOW_SECONDS
    yield Step(("EVAL", LARAVEL_SCRIPT, 1, f"{user.key}:timer", ends_at, WINDOW_SECONDS), None)
    yield Step(("EVAL", LARAVEL_SCRIPT, 1, user.key, 0, WINDOW_SECONDS), None)
    yield count(user)
    yield Step(("GET", user.key), b"%d" % user.views)


LARAVEL_PREFIX = "laravel_database_laravel_cache:"

VIEWS = {
    "express": string_session("sess:", 32, 86_400, extend_ttl),
    "php": string_session("PHPREDIS_SESSION:", 26, 1440, extend_ttl),
    "asp.net": View(lambda: str(uuid.uuid4()), asp_net_log_in, asp_net),
    "flask": string_session("session:", 43, 2_678_400, rewrite_same_bytes),
    "fastify": string_session("sess:", 32, 86_400, rewrite_same_bytes),
    "scs": string_session("scs:session:", 43, 1200, scs),
    "spring": View(lambda: f"spring:session:sessions:{uuid.uuid4()}", spring_log_in, spring),
    "laravel": string_session(LARAVEL_PREFIX, 40, 7200, laravel),
    "symfony": string_session("sf_s", 26, 1440, symfony),
    "rails": string_session("_session_id:2::", 64, 86_400, rails),
    "express-rate-limit": rate_limiter("rl:", express_rate_limit),
    "rack-attack": rate_limiter("rack::attack:499200:req/ip:", rack_attack),
    "django-ratelimit": rate_limiter(":1:rl:", django_ratelimit),
    "flask-limiter": rate_limiter("LIMITS:LIMITER/", flask_limiter),
    "laravel-throttle": rate_limiter(LARAVEL_PREFIX, laravel_throttle, laravel_begin_window),
    "GET": string_session("sess:", 32, 3600, only_read),
    "SETEX": string_session("sess:", 32, 3600, only_write),
    "INCRBY": rate_limiter("rl:", lambda user: iter([count(user)])),
}
"""The views of each library, and then single commands for comparison."""


def workload(name: str, session_bytes: int = 200) -> Workload:
    """Returns the views of `USERS` users in turn. Its check follows its requests, so it serves only one client."""
    view = VIEWS[name]
    # Users start with different counts, so that each turn has its share of the views that scs writes differently.
    users = [
        User(view.make_key(), secrets.token_urlsafe(session_bytes)[:session_bytes].encode(), views=number)
        for number in range(1, USERS + 1)
    ]
    setup = [step.exchange() for user in users for step in view.log_in(user)]
    scripts = [Step(("SCRIPT", "LOAD", script), sha.encode()).exchange() for script, sha in SCRIPT_HASHES.items()]
    latest: Exchange

    def requests() -> Iterator[bytes]:
        nonlocal latest
        for user in itertools.cycle(users):
            user.views += 1
            for step in view.steps(user):
                latest = step.exchange()
                yield latest.request

    return Workload(
        "redis",
        requests(),
        lambda reply: latest.is_complete(reply),
        is_write=True,
        setup=setup,
        setup_of_each_node=scripts,
        steps=len([*view.steps(User("", b"", views=1))]),
    )
