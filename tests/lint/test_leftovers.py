"""The check for threads and processes that outlive their test, tried on tests that leave some."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.support.nodes import ROOT

CONFTEST = """
from tests.support import leftovers

def pytest_configure(config):
    leftovers.GRACE_SECONDS = 0
    config.pluginmanager.register(leftovers.Leftovers())
"""

TESTS = """
import subprocess, sys, threading
import pytest

def start_thread(end):
    thread = threading.Thread(target=end.wait, daemon=True)
    thread.start()
    return thread

@pytest.fixture(scope="class")
def tidy():
    end = threading.Event()
    threads = [start_thread(end)]
    yield lambda: threads.append(start_thread(end))
    end.set()
    for thread in threads:
        thread.join()

@pytest.fixture(scope="class")
def untidy():
    start_thread(threading.Event())

def test_thread():
    start_thread(threading.Event())

def test_process():
    subprocess.Popen([sys.executable, "-c", "import sys; sys.stdin.read()"], stdin=subprocess.PIPE)

def test_after_others_have_left_some():
    pass

class TestTidy:
    def test_first(self, tidy): tidy()
    def test_last(self, tidy): pass

class TestUntidy:
    def test_first(self, untidy): pass
    def test_last(self): pass

class TestBesideTidy:
    def test_first(self, tidy): start_thread(threading.Event())
    def test_last(self): pass
"""


def test_thread_or_process_must_end_with_its_test_or_fixture(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text(TESTS)
    environ = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    run = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, env=environ, capture_output=True, text=True)
    assert re.findall(r"(?m)^_+ ERROR at teardown of (\S+) _+\n.* is still running; (.*) started it", run.stdout) == [
        ("test_thread", "test_it.py::test_thread"),
        ("test_process", "test_it.py::test_process"),
        ("TestUntidy.test_last", "the fixture untidy"),
        ("TestBesideTidy.test_last", "test_it.py::TestBesideTidy::test_first"),
    ]
    assert "9 passed, 4 errors" in run.stdout
