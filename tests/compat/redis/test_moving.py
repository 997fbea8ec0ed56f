"""The steps of `docs/use/moving-from-redis.md` move a Django application from Redis to three nodes, and back."""

import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from types import SimpleNamespace

from redis import Redis

from tests.compat.applications import log_in, user
from tests.compat.redis.applications import application
from tests.packaging.docs.markdown import DOCS, examples_of
from tests.support.cluster import cluster
from tests.support.nodes import ROOT
from tests.support.programs import redis_server

PAGE = (DOCS / "use/moving-from-redis.md").read_text().partition("## What the import copies")[0]
CHECK, COPY, STRAGGLERS = re.findall(r"gossipcar\.py (import .*)", PAGE)
(FLUSH,) = re.findall(r"redis-cli -p 16379 (.*)", PAGE)
REPORT, IMPORT = examples_of("use/moving-from-redis")
(GOING_BACK,) = re.findall(r"^```python\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)


def test_users_stay_logged_in_on_the_way_from_redis_and_back(tmp_path) -> None:
    with ExitStack() as stack:
        port = stack.enter_context(redis_server())
        nodes = stack.enter_context(cluster([["--redis-port=0"]] * 3, fast_gossip=False))
        old = stack.enter_context(application("Django", SimpleNamespace(redis_port=port), tmp_path))
        new = stack.enter_context(application("Django", nodes[2], tmp_path))
        server, sidecar = (stack.enter_context(Redis(port=each)) for each in (port, nodes[1].redis_port))

        def python(*arguments):
            arguments = [each.replace("redis:6379", f"127.0.0.1:{port}") for each in arguments]
            environ = {"GOSSIPCAR_URL": nodes[0].url}
            done = subprocess.run(
                [sys.executable, *arguments], cwd=ROOT, env=environ, capture_output=True, text=True, timeout=60
            )
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stderr + done.stdout

        cookies = {name: log_in(old, name) for name in ("ann", "bob", "eve")}
        report = REPORT._replace(output=REPORT.output.replace("38.9 MiB in 150,000 keys, 61%", "... in 3 keys, 0%"))
        assert report.matches(python("gossipcar.py", *shlex.split(CHECK)))
        assert python(*shlex.split(IMPORT.command)[1:]) == IMPORT.output == "imported 3 keys\n"  # a rehearsal
        logged_out = cookies.pop("eve")
        assert server.delete(f":1:django.contrib.sessions.cache{logged_out['sessionid']}") == 1
        assert "warning: the map had 3 keys before" in python("gossipcar.py", *shlex.split(COPY))
        assert user(new, logged_out) == "eve", "without the guide's first step"
        assert sidecar.execute_command(FLUSH) is True
        assert python("gossipcar.py", *shlex.split(COPY)) == "imported 2 keys\n"
        assert user(new, logged_out) == "anonymous"

        cookies["cay"] = log_in(old, "cay")
        assert sidecar.delete(f":1:django.contrib.sessions.cache{cookies['bob']['sessionid']}") == 1  # a logout
        python("gossipcar.py", *shlex.split(STRAGGLERS))
        assert [user(new, each) for each in cookies.values()] == ["ann", "anonymous", "cay"]

        cookies["dan"] = log_in(new, "dan")
        sidecar.pipeline().hset("cart", "apples", 2).expire("cart", 3600).sadd("tags", "new").incr("visits").execute()
        scores = {b"first": 1798532950978.7595, b"last": float("inf")}
        sidecar.zadd("window", scores)
        server.flushdb()
        program = GOING_BACK.replace("localhost:6379", f"127.0.0.1:{nodes[0].redis_port}")
        assert python("-c", program) == "copied 7 keys\n"
        assert [user(old, each) for each in cookies.values()] == ["ann", "anonymous", "cay", "dan"]
        assert (server.hgetall("cart"), server.smembers("tags")) == ({b"apples": b"2"}, {b"new"})
        assert dict(server.zrange("window", 0, -1, withscores=True)) == scores
        assert (server.get("visits"), server.ttl("visits")) == (b"1", -1)
        assert 3000 < server.ttl("cart") <= 3600
