"""`gossip.client.testing`, which gives other projects a node for their tests."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from gossip.client import Client, NotReachable
from gossip.client.testing import running_cluster, running_node
from tests.packaging.docs.markdown import text_of
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports


def test_private_node_is_empty_and_ends_with_the_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLIENT_PORT", "9")
    with running_node() as node, running_node() as other:
        assert node.client.put("colour", "blue").created
        assert other.client.get("colour") is None
        assert node.url != other.url
        monkeypatch.setenv("GOSSIPCAR_URL", node.url)
        with Client(timeout=10) as client:  # only the fixtures redirect clients
            assert client.get("colour") == b"blue"
    with pytest.raises(NotReachable):
        node.client.get("colour")


def test_node_that_cannot_start_is_an_error() -> None:
    with (
        pytest.raises(RuntimeError, match=r"the node did not start: gossipcar: --max-watchers"),
        running_node("--max-watchers=x"),
    ):
        pass


def test_cluster_shares_one_map_over_redis_and_http() -> None:
    with running_cluster() as (first, second, third), redis.from_url(first.redis_url) as database:
        database.set("colour", "blue")
        wait_until(lambda: third.client.get("colour"))
        url, client = third
        assert (third[0], third[1]) == (url, client)
        assert (url, client.get("colour")) == (third.url, b"blue")
        assert second.client.put("shape", "round", wait="all", wait_timeout=30).confirmed == 2


def test_private_node_is_the_named_tuple_of_url_and_client() -> None:
    with running_node() as node:
        assert (len(node), node._fields) == (2, ("url", "client"))
        assert node == (node.url, node.client)
        assert node._replace(url="other")._asdict() == {"url": "other", "client": node.client}


def test_fixtures_keep_an_applications_tests_away_from_the_developers_node(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("open-sesame-0123456789")
    tests = Path(__file__).with_name("application_tests.py")
    with running_node(f"--client-token-file={token}") as node, Client(node.url, 10, token.read_text()) as client:
        client.put("cart/real", "tea")
        printed = run_pytest(tests, GOSSIPCAR_URL=node.url, GOSSIPCAR_TOKEN_FILE=str(token))
        assert [*client.keys("cart/")] == ["cart/real"]
        assert "= 5 passed" in printed, printed


def test_the_manuals_tests_pass_where_no_node_runs(tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", text_of("reference/python#test-your-application"), re.DOTALL)
    (configuration,) = re.findall(r"```python\n(.*?)```", text_of("use/flags#shared-configuration"), re.DOTALL)
    tests = tmp_path / "test_application.py"
    tests.write_text(blocks[0])
    (tmp_path / "shop.py").write_text(configuration)
    printed = run_pytest(tests, GOSSIPCAR_URL=f"http://127.0.0.1:{free_ports(1)[0]}")
    assert "= 3 passed" in printed, printed
    assert "Warning" not in printed, printed


def run_pytest(tests: Path, **variables: str) -> str:
    """Runs an application's tests with the fixtures, and with warnings as errors. Returns the output."""
    options = ["--noconftest", "-pno:cacheprovider", "-pgossip.client.testing", "-ofilterwarnings=error"]
    environ = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    command = [sys.executable, "-m", "pytest", *options, tests]
    done = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr
