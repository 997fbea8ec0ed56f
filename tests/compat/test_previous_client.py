"""The Python clients of this release and of the previous one, each with a node of the other release."""

import re
import subprocess
import time

import pytest

import gossip.client
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.releases import PREVIOUS_RELEASE, check_out, import_client, write_release

pytestmark = pytest.mark.independent


@pytest.fixture
def patched_client(tmp_path):
    """The previous release's client, after the commands that Upgrading has for it."""
    write_release(PREVIOUS_RELEASE, tmp_path, "gossip/client")
    page = (ROOT / "docs/operate/upgrading.md").read_text()
    commands = re.search(r"<!-- the patch for the previous client -->\n```sh\n(.*?)```", page, re.DOTALL)[1]
    twice = commands * 2  # as by a user who isn't sure about the first run
    subprocess.run(["sh", "-ec", twice], cwd=tmp_path / "gossip/client", check=True)
    return import_client(tmp_path)


def assert_works(package, root):
    with RunningNode(root=root) as node, package.Client(node.url, timeout=30) as client:
        written = client.put("session", "ann", ttl=600)
        assert (client.add("hits", 5, ttl=600), client.add("hits")) == (5, 6)
        assert client.renew("absent", 60) is None
        assert client.renew("session", 7200, if_match=written.etag) == written.etag
        assert 7000 < client.entry("session").expiry / 1e6 - time.time() <= 7200
        assert client.put_many({"a": "1", "b": "2"}).created == 2
        assert client.get_many(["a", "b", "hits"]) == {"a": b"1", "b": b"2", "hits": b"6"}
        assert [client.limit("logins", max=2, per=3600).allowed for _ in range(3)] == [True, True, False]
        with client.keep("online", "yes", ttl=6):
            first = client.entry("online")
            wait_until(lambda: client.entry("online").expiry > first.expiry, what="a renewal")
            assert client.entry("online").etag == first.etag
        assert (client.get("online"), client.get("a")) == (None, b"1")


@pytest.mark.parametrize("release", ["this", PREVIOUS_RELEASE])
def test_patched_previous_client_works(patched_client, release, tmp_path_factory):
    assert_works(patched_client, ROOT if release == "this" else check_out(release, tmp_path_factory))


def test_client_works_with_a_node_of_the_previous_release(tmp_path_factory):
    assert_works(gossip.client, check_out(PREVIOUS_RELEASE, tmp_path_factory))


def test_unpatched_previous_client_is_refused_and_writes_nothing(tmp_path_factory):
    package = import_client(check_out(PREVIOUS_RELEASE, tmp_path_factory))
    with RunningNode() as node, package.Client(node.url, timeout=30) as client:
        client.put("session", "ann")
        with pytest.raises(package.RequestRefused, match="#the-python-client"):
            client.add("hits", 5)
        with pytest.raises(package.RequestRefused, match="#the-python-client"):
            client.renew("session", 60)
        assert (client.get("hits"), client.entry("session").expiry) == (None, None)
