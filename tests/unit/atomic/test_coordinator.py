"""How many nodes make a majority."""

from types import SimpleNamespace

import pytest

from gossip.atomic.coordinator import is_majority
from gossip.sync.peers.membership_view import Roster


@pytest.mark.parametrize(("nodes", "majority"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_majority_is_more_than_half_of_the_cluster(nodes, majority):
    view = SimpleNamespace(roster=Roster(nodes - 1, set(), needs_any_ack=True))
    peers = SimpleNamespace(view=lambda: view)
    assert (is_majority(majority - 1, peers), is_majority(majority, peers)) == (False, True)
