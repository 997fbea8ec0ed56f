"""The replies that the quick tests expect of a node are those of Redis."""

import pytest

from tests.support.resp import connected
from tests.unit.frontends.redis.commands.dialogues import DIALOGUES


@pytest.mark.parametrize("dialogue", DIALOGUES, ids=lambda dialogue: "; ".join(dialogue)[:60])
def test_redis_gives_the_expected_replies(reference, dialogue):
    with connected(reference.ports[0]) as client:
        assert client.ask("FLUSHALL") == "+OK"
        assert {line: client.ask(*line.split()) for line in dialogue} == dialogue
