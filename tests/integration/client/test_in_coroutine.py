"""The blocking client inside a coroutine, as in the startup of an asynchronous application."""

import asyncio
import subprocess
import sys

import pytest

from tests.support.nodes import ROOT

PROGRAM = """
import asyncio, sys, threading
from gossip.client import Client

client, changed = Client(sys.argv[1], timeout=30), threading.Event()

async def start():
    mirror = client.follow("flags/", lambda *_: changed.set())
    streams = client.watch("unused"), client.subscribe("unused")
    for stream in streams:
        threading.Thread(target=list, args=[stream]).start()
    client.put("flags/a", "on")
    assert changed.wait(30)
    client.get_or_compute("report", lambda: "text", ttl=60)
    next(client.keys()), next(client.entries()), next(client.export_records())
    return mirror, *streams, client.keep("lock", "mine", ttl=60)

for opened in asyncio.run(start()):
    opened.close()
client.close()
"""


def test_end_of_the_event_loop_prints_nothing(node, client):
    command = [sys.executable, "-W", "error", "-c", PROGRAM, node.url]
    ended = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=60, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "", "")


def test_iterator_outlasts_the_event_loop(client):
    async def first():
        return next(keys)

    client.put_many({"a": "1", "b": "2"})
    keys = client.keys()
    assert [asyncio.run(first()), *keys] == ["a", "b"]


def test_event_loop_still_closes_the_generators_of_the_application(client):
    async def resource():
        try:
            yield
        finally:
            closed.append(True)

    async def main():
        with pytest.raises(TypeError):
            client.put("a", 1)
        await anext(generator)

    closed, generator = [], resource()
    asyncio.run(main())
    assert closed == [True]
