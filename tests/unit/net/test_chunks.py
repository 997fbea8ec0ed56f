"""Joining the small chunks of a message."""

from gossip.net.chunks import join_small


def test_small_chunks_are_joined_and_large_ones_are_not_copied():
    large, deferred = bytes(4), object()
    joined = [*join_small([b"a", b"", b"bcd", large, b"", deferred, b"e"], small_bytes=4)]
    assert joined == [b"abcd", large, deferred, b"e"]
    assert joined[1] is large


def test_joined_chunks_stay_within_their_limit():
    assert [*join_small([b"ab", b"cd", b"e", b"fgh", b"i"], small_bytes=4, max_bytes=4)] == [b"abcd", b"efgh", b"i"]
