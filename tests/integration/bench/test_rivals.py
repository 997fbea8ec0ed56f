"""The parts of `python -m bench rivals` that need neither etcd nor NATS."""

import asyncio
import sys

import pytest

from bench import rivals
from bench.load import BadReply
from bench.rivals import gossipcar, latency
from tests.support.nodes import ROOT


def test_missing_servers_and_clients_are_listed_with_their_remedies(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setitem(sys.modules, "aetcd", None)
    monkeypatch.setitem(sys.modules, "nats", None)
    with pytest.raises(SystemExit) as ended:
        rivals.main([])
    assert ended.value.code.splitlines() == [
        "etcd is not on the PATH: run `apt-get install etcd-server`, or `micromamba install -c conda-forge etcd`",
        "nats-server is not on the PATH: run `apt-get install nats-server`, and add /usr/sbin to the PATH",
        "aetcd is not installed: run `python -m pip install aetcd`",
        "nats-py is not installed: run `python -m pip install nats-py`",
    ]


def test_unknown_row_is_refused(capsys):
    with pytest.raises(SystemExit):
        rivals.main(["--only=watcher", "--only=delete"])
    assert "no row contains 'delete'; the rows are:\nan idle node" in capsys.readouterr().err


def test_watchers_count_only_the_written_value(monkeypatch):
    async def measure():
        async with gossipcar.running("Gossipcar", ROOT) as system:
            for row in latency.to_watcher, latency.to_follow:
                assert (await row(1, [system]))[0].endswith(" ms")
            put = system.put
            monkeypatch.setattr(system, "put", lambda node, key, value: put(node, key, b"other"))
            with pytest.raises(BadReply, match="a watcher of Gossipcar has got another value"):
                await latency.to_watcher(1, [system])

    asyncio.run(measure())
