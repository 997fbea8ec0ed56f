"""memcached clients miss the hashes and sets of Redis clients, and can't damage them."""

import pytest

from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.memcached.serving import replies_to


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        (b"get user", b"END"),
        (b"gat -1 user", b"END"),
        (b"mg user v T-1 N30", b"EN"),
        (b"add user 0 0 1\r\nx", b"NOT_STORED"),
        (b"append user 0 0 1\r\nx", b"NOT_STORED"),
        (b"prepend user 0 0 1\r\nx", b"NOT_STORED"),
        (b"md user I", b"NF"),
        (b"incr user 1", b"CLIENT_ERROR cannot increment or decrement non-numeric value"),
    ],
)
def test_hash_stays_as_it_is(command, reply) -> None:
    api = Api()
    entry, _ = api.store.write(b"user", Fields.of({b"name": b"ann"}).encoded, VOLATILE_LRU.make_attributes(0, HASH))
    assert replies_to([command + b"\r\n"], api=api) == reply + b"\r\n"
    assert api.store.get(b"user") == entry
