"""Races of the recipe "Run a job in one pod", for the test of an ordinary day."""

import itertools
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from gossip.client import Client, RequestRefused
from tests.packaging.docs.recipes import code, recipe
from tests.support.nodes import wait_until

RECIPE = recipe("Run a job in one pod")

_times = itertools.count(0, 3600)
"""A time in a new slot for each race. With the real time, a slot could end during a race."""


def in_shell(node, now):
    """Returns "ran", or the status that kept the job from running."""
    script = f"date() {{ echo {now}; }}; send_report() {{ printf ran; }}\n{code(RECIPE, 'sh')}"
    environ = {"PATH": os.environ["PATH"], "GOSSIPCAR_URL": node.url}
    done = subprocess.run(["sh", "-c", script], env=environ, capture_output=True, text=True, timeout=60, check=False)
    return done.stdout or re.search(r"error: (\d+)", done.stderr)[1]


def in_python(node, now):
    """Returns "ran", or the status that kept the job from running."""
    with Client(node.url, 60) as client:
        names = {"client": client}
        exec(code(RECIPE, "python"), names)
        names["time"] = SimpleNamespace(time=lambda: now)
        try:
            return "ran" if names["wins"]("report", 3600) else "412"
        except RequestRefused as refused:
            return str(refused.status)


def check_job_runs_once(nodes):
    """Asserts for each language that one of these pods runs the job, and that the others know that they have lost."""

    def is_decided(contender):
        with ThreadPoolExecutor(len(nodes)) as threads:
            results = sorted(threads.map(contender, nodes, itertools.repeat(next(_times))))
        assert results.count("ran") <= 1
        if {"503", "504"} & {*results}:  # on a stalled machine, a slot may be skipped
            return False
        assert results == ["412"] * (len(nodes) - 1) + ["ran"]
        return True

    wait_until(lambda: is_decided(in_python) and is_decided(in_shell), 60, "a winner")
