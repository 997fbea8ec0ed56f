"""A web application that uses its client before the server forks its workers."""

import json
import os

from gossip.client import Client

client = Client(os.environ["GOSSIPCAR_URL"], timeout=10)
flags = client.follow("flags/")
kept = client.keep("presence/server", "online", ttl=60)
client.get("0")


def application(environ, start_response):
    """Responds with the value of the key in the path, the worker's process ID, and the flags that it knows."""
    value = client.get(environ["PATH_INFO"].removeprefix("/")).decode()
    current = {} if flags.stale else {key: value.decode() for key, value in flags.items()}
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps([value, os.getpid(), current]).encode()]
