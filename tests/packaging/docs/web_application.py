"""A web application that is made of the manual's Python recipes and its Django settings, one process in each pod."""

import os
import signal
import sys
from contextlib import ExitStack, contextmanager

import requests
from websockets.sync.client import connect

from tests.compat.applications import DJANGO, SERVE, documented_settings, listening
from tests.packaging.docs.recipes import INTRODUCTION, code, for_test, recipe
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening

IN_THREAD = """
import threading
threading.Thread(target=exec, args=({source!r}, {{**globals()}}), daemon=True).start()
"""
"""Runs a recipe that never returns."""

OWN_CODE = """
import json, logging, websockets.sync.server
from django.core.cache import cache as pages
from django.http import JsonResponse

logging.getLogger("werkzeug").setLevel(logging.WARNING)
logging.getLogger("websockets").setLevel(logging.CRITICAL)

presence = websockets.sync.server.serve(lambda connection: serve(connection, connection.request.path[1:]), port=8765)
threading.Thread(target=presence.serve_forever, daemon=True).start()

live_flags = client.follow("flags/")

def watched_flag(name):
    return (live_flags.get(f"flags/{name}") or b"").decode()

def may_log_in(user):
    return bool(client.limit(f"login/{user}", max=5, per=60))

def price(product, in_database):
    return cache.setdefault(product, in_database)

def page(name, rendered):
    return pages.get_or_set(name, rendered, 600)

def crawl(names, size):
    for name in names:
        if pages.get(name) is None:
            pages.set(name, bytes(size), 3600)

def report(name, computed):
    return client.get_or_compute(f"report/{name}", lambda: computed, ttl=600).decode()

def call(request, name):
    return JsonResponse(globals()[name](*json.loads(request.body)), safe=False)

pid = os.getpid
urlpatterns.append(path("call/<name>", call))
"""


def source_code(node, chat_port, presence_port):
    settings = "".join(documented_settings("Django", "python", "localhost:6379", node.redis_port))
    source = DJANGO.format(settings=settings) + code(INTRODUCTION, "python")
    for title in ("Feature flags", "Presence", "Cache invalidation"):
        source += code(recipe(title), "python")
    source += IN_THREAD.format(source=for_test(code(recipe("Live updates"), "python"), chat_port))
    return for_test(source + OWN_CODE, presence_port) + SERVE


class WebApplication(ExitStack):
    """The application beside one node. It runs for a `with` block, or until `close()` kills it."""

    def __init__(self, node):
        super().__init__()
        port, self._chat_port, self._presence_port = free_ports(3)
        self._browsers = self.enter_context(ExitStack())
        command = [sys.executable, "-c", source_code(node, self._chat_port, self._presence_port), str(port)]
        self.url = self.enter_context(listening(command, port, GOSSIPCAR_URL=node.url, PYTHONPATH=str(ROOT)))

    def call(self, name, *arguments):
        """Returns the result of a function of the recipes, or of `OWN_CODE`."""
        response = requests.post(f"{self.url}/call/{name}", json=arguments, timeout=60)
        response.raise_for_status()
        return response.json()

    def go_online(self, user):
        """Returns a browser's connection to the recipe "Presence"."""
        return self._visit(self._presence_port, user)

    def join_chat(self):
        """Returns a browser's connection to the recipe "Live updates"."""
        return self._visit(self._chat_port, "")

    def _visit(self, port, path):
        wait_until(lambda: is_listening(port), what="the WebSocket server")
        browser = connect(f"ws://127.0.0.1:{port}/{path}", proxy=None, max_queue=None, ping_interval=None)
        return self._browsers.enter_context(browser)

    @contextmanager
    def hung(self):
        """Pauses the application during the block."""
        pid = self.call("pid")
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)
