"""The client's old module names stay importable, because applications import them and pickled results refer to them."""

from importlib import import_module

import pytest

from gossip import client


@pytest.mark.parametrize(
    ("module", "names"),
    {
        "client": "Client",
        "entry": "Entry Event ManyWritten Written",
        "errors": "ConditionFailed GossipcarError NotConfirmed NotReachable RequestRefused",
        "watch": "Watch",
    }.items(),
)
def test_earlier_module_exports_the_current_classes(module: str, names: str) -> None:
    earlier = import_module(f"gossip.client.{module}")
    for name in names.split():
        assert getattr(earlier, name) is getattr(client, name)


def test_earlier_modules_have_their_other_names() -> None:
    from gossip.client.entry import content, entry_of, told
    from gossip.client.errors import refusal
    from gossip.client.watch import PAUSES, SILENCE_SECONDS

    assert (content("a"), told("a"), refusal(412, b"no\n").status) == (b"a", {"value": "a"}, 412)
    assert entry_of({"value": "1", "stamp": 17, "origin": "ab"}) == (b"1", 17, "ab", None, None)
    assert (PAUSES, SILENCE_SECONDS) == ((0.1, 0.3, 1.0, 3.0), 40.0)
