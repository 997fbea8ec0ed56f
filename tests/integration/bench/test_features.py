"""Each row of `python -m bench features` gets the replies that it expects."""

import pytest

from bench import features, servers
from bench.features.cases import GROUPS
from bench.measurement import Cost
from bench.workloads import data
from tests.support.scripts import needs_lupa


@needs_lupa
def test_each_operation_succeeds_at_a_node(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    monkeypatch.setattr(data, "KEY_COUNT", 20)
    with servers.cluster(1, "--memcached-port=0") as node:
        for group in GROUPS:
            for feature in group.features:
                at = features.Servers(node, node, node)
                for interface, (own, *_) in features.interfaces(feature, group, group.sizes[0], at):
                    if interface != "command line" or request.config.getoption("--full"):  # each starts a process
                        node.prepare(own.workload)
                        with own.connect() as operate:
                            operate()


def test_cell_has_a_figure_for_each_size_and_is_empty_without_a_rival() -> None:
    assert features.cells([[Cost(0.001, 0.002)], [Cost(0.03, 0.4)]]) == ["1.0 / 30", "2.0 / 400", "", ""]
