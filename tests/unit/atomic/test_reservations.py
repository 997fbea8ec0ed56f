"""Who gets a key that is reserved already."""

import pytest

from gossip.atomic.reservations import Holder, Reservations


@pytest.mark.parametrize(
    ("node_id", "ballot", "gets_the_key"), [(1, 4, False), (1, 5, True), (1, 6, True), (2, 5, False), (2, 6, False)]
)
def test_only_the_holders_node_replaces_a_running_lease(node_id, ballot, gets_the_key):
    reservations = Reservations(now=lambda: 0.0, silent_nodes=set)
    assert reservations.reserve([b"lock"], Holder(node_id=1, command_id=1, ballot=5))
    assert reservations.reserve([b"lock"], Holder(node_id, command_id=2, ballot=ballot)) is gets_the_key
