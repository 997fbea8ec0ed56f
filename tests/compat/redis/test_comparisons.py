"""SET and DELEX with IFEQ and IFNE get the same replies from three nodes as from Redis 8, and have one winner."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product

from tests.support.programs import redis_server
from tests.support.resp import Servers, connected

SETUPS = ["DEL k", "SET k 1", "SET k 1 EX 1000", "SET k other", "INCR k", "HSET k field 1", "SET k EMPTY", "SET k NX"]
CONDITIONS = ["IFEQ 1", "ifne 1", "IFEQ EMPTY", "IFNE EMPTY", "IFEQ NX", "IFEQ", "IFEQ 1 IFEQ other", "IFEQ 1 IFNE 1"]
CONDITIONS += ["NX IFEQ 1", "XX IFNE 1", "IFF 1", ""]
FORMS = [
    "DELEX k {}",
    "SET k new {}",
    "SET k new GET {}",
    "SET k new KEEPTTL {}",
    "SET k new {} EX 5000",
    "SET k new {} EX 0",
]


def words(command: str) -> list[str]:
    return [word.replace("EMPTY", "") for word in command.split()]


def outcomes(ports: tuple[int, ...]) -> dict[tuple[str, str], list[object]]:
    """Returns each command's reply, and the state after it. One pod sets the key up, one runs it, and one looks."""
    found = {}
    with ExitStack() as stack:
        first, second, third = (stack.enter_context(connected(port)) for port in ports)
        for setup, form, condition in product(SETUPS, FORMS, CONDITIONS):
            first.pipeline([("DEL", "k"), words(setup)])
            reply = second.ask(*words(form.format(condition)))
            value, ttl = third.pipeline([("GET", "k"), ("TTL", "k")])
            found[setup, form.format(condition)] = [reply, value, ttl if ttl < 0 else round(ttl, -3)]
    return found


def test_conditions_treat_each_value_as_redis_8_does(servers: Servers) -> None:
    with redis_server("redis-server-8") as port:
        assert outcomes(servers.ports) == outcomes((port,) * 3)


def test_compare_and_set_loses_no_update_even_if_writes_do_not_wait(plain_servers: Servers) -> None:
    def count(port: int) -> None:
        with connected(port) as client:
            added = 0
            while added < 20:
                old = client.ask("GET", "count") or b"0"
                added += client.ask("SET", "count", int(old) + 1, "IFEQ", old) == "+OK"

    with connected(plain_servers.ports[0]) as client, ThreadPoolExecutor(3) as threads:
        client.ask("SET", "count", 0, "IFNE", 0)
        [*threads.map(count, plain_servers.ports)]
        assert [client.ask("DELEX", "count", "IFEQ", total) for total in (59, 60, 60)] == [0, 1, 0]
