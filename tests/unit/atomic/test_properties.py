"""The messages of atomic commands survive encoding, and a command does the same on a draft as on the map."""

from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from gossip.atomic.messages import Step, Vote, VoteRequest, decode_request, decode_vote, encode_request, encode_vote
from gossip.clock import MICROS
from gossip.keyspace.keyspace import is_absent, is_present
from gossip.store.entries.attributes import PERSISTENT, encode_attributes, expiry_of, replace_expiry
from gossip.store.errors import WriteRefused
from gossip.sync.wire.codec import MalformedMessage
from tests.support.fakes import NOON
from tests.unit.frontends.http.api import Api

numbers = st.integers(0, 2**64 - 1)


@given(st.sampled_from(Step), numbers, numbers, st.dictionaries(st.binary(min_size=1, max_size=9), numbers, max_size=4))
def test_request_survives_encoding(step, command_id, ballot, checksums):
    request = VoteRequest(step, command_id, ballot, [*checksums], [*checksums.values()])
    assert decode_request(encode_request(request)) == request


@given(st.integers(0, 3), numbers, st.lists(st.integers(0, 9), min_size=1, max_size=4), st.booleans())
def test_vote_survives_encoding(answer, floor, differing, is_truncated):
    vote = Vote(answer > 0, floor, differing, is_truncated, consents=answer == 2, misses_peer=answer == 3)
    assert decode_vote(encode_vote(vote), key_count=10) == vote


@given(st.integers(0, 45), st.binary(max_size=12), st.integers(0, 45))
def test_damaged_message_is_malformed_or_consistent(start, inserted, end):
    valid = encode_request(VoteRequest(Step.RESERVE, 1, 2, [b"a", b"bc"], [3, 4]))
    damaged = valid[:start] + inserted + valid[end:]
    with suppress(MalformedMessage):
        assert encode_request(decode_request(damaged)) == damaged
    with suppress(MalformedMessage):
        assert all(index < 2 for index in decode_vote(damaged, key_count=2).differing)


KEYS = [b"a", b"b"]
keys, conditions = st.sampled_from(KEYS), st.sampled_from([None, is_absent, is_present])
expiries = st.sampled_from([NOON + 60 * MICROS, NOON + 120 * MICROS])
attributes = st.just(PERSISTENT) | expiries.map(lambda expiry: encode_attributes(expiry, flags=0))
values = st.sampled_from([b"5", b"text"])
ttl_changes = (st.just(0) | expiries).map(lambda expiry: lambda entry: replace_expiry(entry.attributes, expiry))
operations = st.one_of(
    st.tuples(st.just("put"), keys, values, attributes, conditions),
    st.tuples(st.just("put_all"), st.dictionaries(keys, st.tuples(values, attributes), min_size=1), conditions),
    st.tuples(st.just("add"), keys, st.integers(-3, 3), st.just(PERSISTENT), conditions),
    st.tuples(st.just("change_attributes"), keys, ttl_changes, conditions),
    st.tuples(st.just("delete"), st.lists(keys, min_size=1, max_size=2), conditions),
)


def contents(keyspace):
    return {key: (entry.value, expiry_of(entry.attributes)) for key, entry in keyspace.peek_many(KEYS)}


def play(keyspace, sequence):
    """Returns what a client sees after each operation."""
    seen = []
    for name, *arguments in sequence:
        try:
            result = getattr(keyspace, name)(*arguments)
        except WriteRefused as error:
            result = type(error).__name__
        seen.append((result if isinstance(result, int | str) else bool(result), contents(keyspace)))
    return seen


@given(st.lists(operations, max_size=3), st.lists(operations, min_size=1, max_size=6))
def test_command_does_the_same_on_a_draft_as_on_the_map(before, command):
    direct, drafted = Api(), Api()
    play(direct.keyspace, before)
    play(drafted.keyspace, before)
    assert drafted.run_atomic(KEYS, lambda draft: play(draft, command)) == play(direct.keyspace, command)
    assert contents(drafted.keyspace) == contents(direct.keyspace)
