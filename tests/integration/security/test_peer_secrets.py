"""Peers that authenticate by a secret: it is replaced under load, and nodes without it get nothing."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest
import requests

from gossip.security.signing import Signer
from gossip.store.store import Store
from gossip.sync.wire import codec
from tests.support.cluster import BackgroundWrites, authentication_failures, cluster, have_equal_stores
from tests.support.fakes import make_protocol
from tests.support.nodes import RunningNode, wait_until

OLD, NEW = "the old secret, at random", "the new secret, at random"


class MountedSecret:
    """A Secret as Kubernetes mounts it: an update swaps a symbolic link on the file's path."""

    def __init__(self, folder: Path, *secrets: str) -> None:
        self._folder = folder
        self._version = 0
        folder.mkdir()
        self.write(*secrets)
        (folder / "secrets").symlink_to("..data/secrets")
        self.flag = f"--peer-secret-file={folder}/secrets"

    def write(self, *secrets: str) -> None:
        self._version += 1
        version = self._folder / f"..{self._version}"
        version.mkdir()
        (version / "secrets").write_text("".join(f"{secret}\n" for secret in secrets))
        (self._folder / "..new").symlink_to(version.name)
        (self._folder / "..new").replace(self._folder / "..data")


@pytest.fixture
def secret(tmp_path: Path) -> MountedSecret:
    return MountedSecret(tmp_path / "secret", OLD)


def send(node: RunningNode, secret: str, times: int = 1) -> list[int]:
    """Sends the same signed message so many times, and returns the statuses."""
    body = codec.encode(make_protocol(Store(7), cluster="gossipcar").opening_message())
    _, signature = Signer(lambda: (secret.encode(),), "gossipcar").sign_request("POST", "/exchange", "", body)
    post = partial(requests.post, data=body, headers={"Gossip-Proof": signature}, timeout=10)
    return [post(f"{node.peer_url}/exchange").status_code for _ in range(times)]


def have_reloaded(nodes: Sequence[RunningNode], times: int) -> bool:
    return all(node.log.count("changed files reloaded") == times for node in nodes)


def test_secret_is_replaced_under_load_without_a_failed_exchange(tmp_path: Path) -> None:
    mounted = [MountedSecret(tmp_path / str(number), OLD) for number in range(3)]

    def replace(turn: int, *secrets: str) -> None:
        """Replaces the secrets at one node first, and at the others later."""
        for some in (slice(0, 1), slice(1, 3)):
            for secret in mounted[some]:
                secret.write(*secrets)
            wait_until(partial(have_reloaded, nodes[some], turn))
            writes.wait_for_more()

    with cluster([[secret.flag] for secret in mounted]) as nodes:
        with BackgroundWrites(nodes) as writes:
            writes.wait_for_more()
            assert [send(nodes[0], secret) for secret in (OLD, NEW)] == [[200], [401]]
            wait_until(lambda: authentication_failures(nodes[:1]), what="the refused message in the log")
            before = [authentication_failures([node]) for node in nodes]
            replace(1, OLD, NEW)
            replace(2, NEW, OLD)
            replace(3, NEW)
        wait_until(have_equal_stores(nodes, writes.count), 20)
        assert [authentication_failures([node]) for node in nodes] == before
        assert authentication_failures(nodes[1:]) == []
        assert [send(nodes[2], secret) for secret in (OLD, NEW)] == [[401], [200]]
        assert not [node for node in nodes if OLD in node.log or NEW in node.log]


def test_nodes_with_another_secret_or_none_exchange_nothing(secret: MountedSecret, tmp_path: Path) -> None:
    other = MountedSecret(tmp_path / "other", NEW)
    with RunningNode(secret.flag, "--gossip-interval=0.1") as node:
        node.put("ours", b"1")
        for flags, reason in (
            ([], "no valid Gossip-Proof header"),
            ([other.flag], "the signature is from another secret"),
        ):
            with RunningNode(f"--peers=127.0.0.1:{node.peer_port}", "--gossip-interval=0.1", *flags) as foreign:
                foreign.put("theirs", b"1")
                wait_until(lambda reason=reason: reason in foreign.log and reason in node.log)
                assert (foreign.get("ours"), node.get("theirs")) == (None, None)


def test_unsigned_response_of_a_peer_is_refused(secret: MountedSecret) -> None:
    with RunningNode() as foreign:
        foreign.put("theirs", b"1")
        with RunningNode(f"--peers=127.0.0.1:{foreign.peer_port}", "--gossip-interval=0.1", secret.flag) as node:
            wait_until(lambda: "its answer has no signature" in node.log)
            assert node.get("theirs") is None


def test_health_and_peers_need_no_signature(secret: MountedSecret) -> None:
    with RunningNode(secret.flag) as node:
        paths = ("healthz", "readyz", "peers")
        assert [requests.get(f"{node.peer_url}/{path}", timeout=5).status_code for path in paths] == [200] * 3
