"""Each kind of refusal has a row in the table of each protocol."""

import pytest

import gossip.node  # noqa: F401 - defines all refusals
from gossip.frontends.http import writes
from gossip.frontends.memcached import items
from gossip.frontends.redis.resp import replies
from gossip.store.errors import WriteRefused, row_for

TABLES = {"http": writes.REFUSALS, "memcached": items.REFUSALS, "redis": replies.REFUSALS}


@pytest.mark.parametrize("protocol", TABLES)
def test_each_kind_of_refusal_has_a_row(protocol) -> None:
    other_protocols = tuple(f"gossip.frontends.{other}" for other in TABLES if other != protocol)
    kinds = {kind for kind in WriteRefused.__subclasses__() if not kind.__module__.startswith(other_protocols)}
    assert kinds - TABLES[protocol].keys() == set()


@pytest.mark.parametrize("protocol", TABLES)
def test_refusal_without_a_row_gets_no_other_kinds_reply(protocol) -> None:
    with pytest.raises(LookupError, match="this protocol has no reply for WriteRefused"):
        row_for(WriteRefused(), TABLES[protocol])
