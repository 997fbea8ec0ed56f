"""Unmodified memcached clients with their default settings."""

import asyncio
import subprocess
from pathlib import Path

import aiomcache
import pylibmc
import pytest
import requests
from pymemcache import serde
from pymemcache.client.base import Client
from pymemcache.exceptions import MemcacheServerError

from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program, run

NODE_PROGRAM = """
const { promisify } = require("node:util");
const client = new (require("memcached"))(process.argv[2]);
const call = (name, ...parameters) => promisify(client[name].bind(client))(...parameters);

(async () => {
  console.log(await call("set", "js", { n: 1 }, 60), await call("get", "js"));
  console.log(await call("add", "js", 1, 60).catch(() => "not added"));
  const { cas } = await call("gets", "js");
  console.log(await call("cas", "js", "new", cas, 60), await call("append", "js", "er"));
  console.log(await call("getMulti", ["js", "none"]), await call("del", "js"));
  console.log(await call("set", "n", 5, 60), await call("incr", "n", 2), await call("decr", "n", 1));
  console.log(await call("touch", "n", 60), await call("flush"));
  console.log((await call("version"))[0].version, (await call("stats"))[0].version);
  client.end();
})();
"""

NGINX = """
daemon off; pid {folder}/pid; error_log {folder}/error.log; worker_processes 1;
events {{ worker_connections 64; }}
http {{
  access_log off; client_body_temp_path {folder}; proxy_temp_path {folder}; fastcgi_temp_path {folder};
  uwsgi_temp_path {folder}; scgi_temp_path {folder};
  server {{
    listen 127.0.0.1:{port};
    location / {{ set $memcached_key $uri; memcached_pass 127.0.0.1:{memcached}; default_type text/html; }}
  }}
}}
"""


def test_pymemcache(node: RunningNode) -> None:
    client = Client(("127.0.0.1", node.memcached_port), serde=serde.pickle_serde, default_noreply=False)
    assert client.set("a", {"x": 1}, expire=60)
    assert client.get_many(["a", "none"]) == {"a": {"x": 1}}
    assert (client.add("a", 1), client.replace("a", "text"), client.append("a", "s")) == (False, True, True)
    value, cas = client.gets("a")
    assert (value, client.cas("a", "new", cas), client.cas("a", "newer", cas)) == ("texts", True, False)
    assert client.set("n", 5)
    assert (client.incr("n", 2), client.get("n"), client.decr("n", 9), client.incr("none", 1)) == (7, 7, 0, None)
    assert (client.touch("n", 60), client.delete("n"), client.delete("n"), client.version()) == (
        True,
        True,
        False,
        b"1.6.18",
    )
    with pytest.raises(MemcacheServerError, match="object too large for cache"):
        client.set("a", bytes(8 * 2**20))
    assert client.get("a") is None
    assert client.flush_all()


def test_pylibmc(node: RunningNode) -> None:
    client = pylibmc.Client([f"127.0.0.1:{node.memcached_port}"], behaviors={"cas": True})
    assert client.set_multi({"a": [1, 2], "b": "x" * 100_000}) == []
    assert client.get_multi(["a", "b", "none"]) == {"a": [1, 2], "b": "x" * 100_000}
    value, cas = client.gets("a")
    assert (value, client.cas("a", 5, cas), client.incr("a", 2), client.get("a")) == ([1, 2], True, 7, 7)
    assert (client.touch("a", 60), client.delete("a"), client.get("a")) == (True, True, None)
    assert client.get_stats()[0][1]["version"] == b"1.6.18"


def test_aiomcache(node: RunningNode) -> None:
    async def talk() -> None:
        client = aiomcache.Client("127.0.0.1", node.memcached_port)
        assert await client.set(b"a", b"1", exptime=60)
        assert await client.multi_get(b"a", b"none") == (b"1", None)
        value, cas = await client.gets(b"a")
        assert (value, await client.cas(b"a", b"2", cas or 0), await client.incr(b"a", 3)) == (b"1", True, 5)
        assert (await client.append(b"a", b"0"), await client.get(b"a")) == (True, b"50")
        assert (await client.delete(b"a"), await client.version()) == (True, b"1.6.18")
        await client.flush_all()
        await client.close()

    asyncio.run(talk())


def test_memcached_of_npm(node: RunningNode, packages: Path) -> None:
    script = packages / "client.js"
    script.write_text(NODE_PROGRAM)
    printed = run(program("node"), str(script), f"127.0.0.1:{node.memcached_port}")
    assert printed.decode().splitlines() == [
        "true { n: 1 }",
        "not added",
        "true true",
        "{ js: 'newer' } true",
        "true 7 6",
        "true [ true ]",
        "1.6.18 1.6.18",
    ]


def test_nginx_serves_values(node: RunningNode, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    conf = tmp_path / "nginx.conf"
    conf.write_text(NGINX.format(folder=tmp_path, port=port, memcached=node.memcached_port))
    node.put("/page", b"<p>hello</p>")
    server = subprocess.Popen([program("nginx"), "-c", str(conf), "-e", str(tmp_path / "error.log")])
    url = f"http://127.0.0.1:{port}"

    def answers() -> bool:
        try:
            return requests.get(f"{url}/none", timeout=5).status_code == 404
        except requests.ConnectionError:
            return False

    try:
        wait_until(answers, what="nginx")
        assert requests.get(f"{url}/page", timeout=5).text == "<p>hello</p>"
    finally:
        server.terminate()
        server.wait(timeout=10)
