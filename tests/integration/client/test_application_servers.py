"""Application servers that load an application with its client, and then fork their workers."""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

from gossip.client import Client
from tests.support.nodes import ROOT, RunningNode, wait_until

MODULE = "tests.integration.client.preloaded"
GUNICORN = f"gunicorn --preload --workers=4 --bind=127.0.0.1:0 {MODULE}:application"
UWSGI = f"uwsgi --master --processes=4 --http-socket=127.0.0.1:0 --module={MODULE} --die-on-term"


@contextmanager
def serving(command: str, node: RunningNode) -> Iterator[str]:
    """Starts an application server, and gives its URL."""
    program, *flags = command.split()
    environ = {**os.environ, "GOSSIPCAR_URL": node.url, "PYTHONPATH": str(ROOT)}
    with tempfile.TemporaryFile() as log:
        command = [str(Path(sys.executable).with_name(program)), *flags]
        process = subprocess.Popen(command, cwd=ROOT, env=environ, stdout=log, stderr=log)

        def addresses() -> list[str]:
            text = os.pread(log.fileno(), 100_000, 0).decode()
            assert process.poll() is None, text
            return re.findall(r"127\.0\.0\.1:\d+", text)

        try:
            wait_until(addresses, what="the server's address")
            yield f"http://{addresses()[0]}"
        finally:
            process.terminate()
            process.wait(60)


@pytest.mark.parametrize("command", [GUNICORN, UWSGI], ids=["gunicorn", "uwsgi"])
def test_workers_of_a_preloaded_application_give_right_answers(command: str, is_full_run: bool) -> None:
    turns = 100 if is_full_run else 10
    with RunningNode() as node, Client(node.url, timeout=10) as client:
        client.put_many({"flags/a": "old"} | {f"{number}": f"value {number}" for number in range(100)})
        with serving(command, node) as url, ThreadPoolExecutor(8) as threads:

            def ask(number: int) -> tuple[str, int, dict[str, str]]:
                with urlopen(f"{url}/{number % 100}", timeout=30) as response:
                    return json.load(response)

            answers = [*threads.map(ask, range(100 * turns))]
            assert [value for value, _, _ in answers] == [f"value {number}" for number in range(100)] * turns

            def workers_with_new_flag() -> set[int]:
                return {worker for _, worker, flags in threads.map(ask, range(100)) if flags == {"flags/a": "new"}}

            client.put("flags/a", "new")
            wait_until(lambda: len(workers_with_new_flag()) == 4)
        assert client.get("presence/server") == b"online"
