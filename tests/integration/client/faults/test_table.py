"""Runs each cell of `table.py` with both clients against three real nodes."""

from contextlib import ExitStack, suppress

import pytest

from gossip.client import AsyncClient, Client
from tests.integration.client.faults.clients import KINDS, connect
from tests.integration.client.faults.situations import FAULTS, INITIAL, SMALL_MAP, Scene, SharedFault, play_all
from tests.integration.client.faults.table import ROWS, SHORT_SECONDS
from tests.support.deployment import Deployment
from tests.support.nodes import wait_until


@pytest.fixture(scope="module")
def large_pods():
    # The size lets a flood pass without backpressure, and the timeout lets its reader get the event `disconnect`.
    with Deployment("--gossip-interval=0.2", "--max-store-bytes=1Gi", "--request-seconds=600") as pods:
        yield pods


@pytest.fixture(scope="module")
def small_pods():
    with Deployment("--gossip-interval=0.2", first_flags=(SMALL_MAP,)) as pods:
        yield pods


@pytest.fixture
def pods(request, situation):
    return request.getfixturevalue("small_pods" if situation == "full_map" else "large_pods")


def wrong_map(cell, scene, readers):
    """Returns None once each pod has the values that the cell names, or else the values of the pods."""
    changed = {key: value for key, value in (INITIAL | cell.changes).items() if value is not None}
    right = [changed] if cell.is_certain else [changed, INITIAL]
    with suppress(AssertionError):
        return wait_until(lambda: all(scene.stored(reader) in right for reader in readers), pause=0.1)
    return [scene.stored(reader) for reader in readers]


def wrong_cells(pods, situation):
    """Runs a column of the table. Returns what went wrong, by (method, kind of client)."""
    kinds = ["AsyncClient"] if situation == "cancel" else KINDS
    cells = {(method, kind): row.cell(situation) for method, row in ROWS.items() for kind in kinds}
    fault, scenes, wrong = SharedFault(FAULTS[situation](pods), len(cells)), {}, {}
    with ExitStack() as stack, fault.stack:
        readers = [stack.enter_context(Client(node.url, 60)) for node in pods.nodes]
        for method, kind in cells:
            options = {"retry_for": 120} if situation == "retry_for" else {}
            client = connect(kind, pods.nodes[0], SHORT_SECONDS if situation == "timeout" else 60, **options)
            prefix = f"{situation}/{method}/{kind}/"
            scenes[method, kind] = Scene(stack.enter_context(client), readers[1], prefix, fault)
        play_all({scenes[name]: cell.script for name, cell in cells.items()})
        for name, cell in cells.items():
            if scenes[name].outcome != cell.gets:
                wrong[name] = f"the caller got {scenes[name].outcome!r}"
            elif maps := wrong_map(cell, scenes[name], readers):
                wrong[name] = f"the pods have {maps}"
    return wrong


def format_cells(wrong):
    return "\n".join(f"{kind}.{method}: {text:.300}" for (method, kind), text in wrong.items())


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_each_public_method_has_a_row(kind):
    assert {name for name in dir(kind) if not name.startswith("_")} == {*ROWS}
    assert {situation for row in ROWS.values() for situation in row.cells} == {*FAULTS} - {"shared_node"}


@pytest.mark.parametrize("situation", FAULTS)
def test_each_method(pods, situation):
    wrong = wrong_cells(pods, situation)
    assert not wrong, format_cells(wrong)
