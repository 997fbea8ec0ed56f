"""Signatures: the bytes that are signed, what is refused, and the bounded cache against replays."""

import hashlib
import hmac
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.security.signing import Challenge, NonceSequence, ReplayCache, SignatureError, Signer, mac_of
from tests.support.fakes import NOON, FakeWallClock
from tests.support.messages import Like
from tests.unit.security.replays import accepted, size

SECRET, OTHER_SECRET = b"a secret of 25 bytes here", b"another secret of 30 bytes now"
SECOND = 1_000_000
NONCE = "00112233445566778899aabbccddeeff"
BODY_HASH = "230d8358dc8e8890b4c58deeb62912ee2f20357ae92a5cc861b98e68fe31acb5"
"""Of the body `body`."""
CHALLENGE = Challenge("POST", "/exchange", str(NOON), NONCE)

SIGNED = (
    b"gossipcar-proof-1"
    b"\0\0\0\0\0\0\0\x07request"
    b"\0\0\0\0\0\0\0\x04test"
    b"\0\0\0\0\0\0\0\x04POST"
    b"\0\0\0\0\0\0\0\x09/exchange"
    b"\0\0\0\0\0\0\0\x101700000000000000"
    b"\0\0\0\0\0\0\0\x2000112233445566778899aabbccddeeff"
    b"\0\0\0\0\0\0\0\x07deflate"
    b"\0\0\0\0\0\0\0\x40230d8358dc8e8890b4c58deeb62912ee2f20357ae92a5cc861b98e68fe31acb5"
)
"""The bytes that docs/internals/protocol.md describes."""

WRONG = Like("the signature is from another secret, ... PEER_SECRET_FILE ...")
WRONG_RESPONSE = Like("the signature of its answer ... PEER_SECRET_FILE ...")
SET_BACK = Like("this node's clock was set back, ...")


def signer(*secrets: bytes, cluster: str = "test", wall: Callable[[], int] | None = None) -> Signer:
    return Signer(lambda: secrets or (SECRET,), cluster, wall or FakeWallClock())


def sign(sender: Signer) -> str:
    return sender.sign_request("POST", "/exchange", "", b"body")[1]


def verify(
    receiver: Signer, signature: str, body: bytes = b"body", coding: str = "", path: str = "/exchange"
) -> Challenge:
    challenge, body_hash = receiver.verify_request("POST", path, coding, signature)
    receiver.verify_body(body_hash, body)
    return challenge


def error_of(function: Callable[..., object], *args: object, **kwargs: object) -> str:
    with pytest.raises(SignatureError) as caught:
        function(*args, **kwargs)
    return str(caught.value)


def test_request_and_response_are_accepted_with_the_same_secret() -> None:
    sender, receiver = signer(), signer()
    challenge, signature = sender.sign_request("POST", "/exchange", "", b"body")
    assert verify(receiver, signature) == challenge
    sender.verify_response(challenge, receiver.sign_response(challenge, "deflate", b"answer"), "deflate", b"answer")


def test_signed_bytes_are_those_of_the_protocol() -> None:
    mac = "ce2b0e74b67edb9a28677e26a09937c6162f2997628d7b36d29d39109e0a5f0c"
    assert mac == hmac.new(SECRET, SIGNED, hashlib.sha256).hexdigest()
    assert verify(signer(), f"1700000000000000 {NONCE} {BODY_HASH} {mac}", coding="deflate") == CHALLENGE
    response = SIGNED.replace(b"\x07request", b"\x06answer", 1)
    expected = hmac.new(SECRET, response, hashlib.sha256).hexdigest()
    assert signer().sign_response(CHALLENGE, "deflate", b"body") == expected


@pytest.mark.parametrize(
    ("receiver", "change"),
    [
        (signer(OTHER_SECRET), {}),
        (signer(cluster="other"), {}),
        (signer(), {"coding": "deflate"}),
        (signer(), {"path": "/exchange2"}),
    ],
    ids=["secret", "cluster", "coding", "path"],
)
def test_request_with_any_change_is_refused(receiver: Signer, change: dict[str, str]) -> None:
    assert error_of(verify, receiver, sign(signer()), **change) == WRONG


@pytest.mark.parametrize("position", [0, 20, 60, 130])
def test_changed_signature_is_refused(position: int) -> None:
    signature = sign(signer())
    digit = "1" if signature[position] != "1" else "2"
    assert error_of(verify, signer(), signature[:position] + digit + signature[position + 1 :]) == WRONG


@pytest.mark.parametrize("body", [b"bodY", b"", b"body and more"])
def test_changed_body_is_refused(body: bytes) -> None:
    assert error_of(verify, signer(), sign(signer()), body) == "the signature does not match the body"


@pytest.mark.parametrize(
    "signature",
    [
        "",
        f"{NOON} {NONCE} {BODY_HASH}",
        f"{NOON} {NONCE} {BODY_HASH} {'é' * 64}",
        f"{NOON} {NONCE} {BODY_HASH} {'0' * 63}",
        f"{NOON} {NONCE} {BODY_HASH} {'0' * 64}\n",
        f"{NOON} {NONCE.upper()} {BODY_HASH} {'0' * 64}",
        f"-1 {NONCE} {BODY_HASH} {'0' * 64}",
        f"٣ {NONCE} {BODY_HASH} {'0' * 64}",
        f"{'9' * 21} {NONCE} {BODY_HASH} {'0' * 64}",
    ],
)
def test_missing_or_malformed_signature_is_refused(signature: str) -> None:
    assert error_of(verify, signer(), signature).startswith("the request has no valid Gossip-Proof header")


@pytest.mark.parametrize(
    ("seconds", "accepted"), [(-61, False), (-60, True), (0, True), (60, True), (61, False), (3600, False)]
)
def test_clocks_may_differ_by_a_minute(seconds: int, accepted: bool) -> None:
    signature = sign(signer(wall=FakeWallClock(NOON + seconds * SECOND)))
    if accepted:
        verify(signer(), signature)
    else:
        off = Like(f"the clocks ... differ by {seconds:+d} s (limit 60 s); ...")
        assert error_of(verify, signer(), signature) == off


def test_replay_is_refused_while_the_clock_advances() -> None:
    for ahead in (-60, -30, 0, 30, 60):
        wall = FakeWallClock()
        receiver = signer(wall=wall)
        signature = sign(signer(wall=FakeWallClock(NOON + ahead * SECOND)))
        verify(receiver, signature)
        assert error_of(verify, receiver, signature) == "the message was sent before"
        for seconds in range(0, 200, 3):
            wall.now = NOON + seconds * SECOND
            verify(receiver, sign(signer(wall=wall)))
            error_of(verify, receiver, signature)


def test_replay_is_refused_after_the_clock_is_set_back() -> None:
    wall = FakeWallClock()
    receiver = signer(wall=wall)
    signature = sign(signer(wall=wall))
    verify(receiver, signature)
    wall.now = NOON + 66 * SECOND
    verify(receiver, sign(signer(wall=wall)))
    wall.now = NOON + 36 * SECOND
    assert error_of(verify, receiver, signature) == SET_BACK
    verify(receiver, sign(signer(wall=wall)))
    wall.now = NOON - 3600 * SECOND
    assert error_of(verify, receiver, sign(signer(wall=wall))) == SET_BACK


def test_messages_are_accepted_two_minutes_after_a_clock_was_hours_ahead() -> None:
    wall = FakeWallClock(NOON + 7200 * SECOND)
    receiver = signer(wall=wall)
    verify(receiver, sign(signer(wall=wall)))
    wall.now = NOON
    assert error_of(verify, receiver, sign(signer(wall=wall))) == SET_BACK
    wall.now = NOON + 120 * SECOND
    verify(receiver, sign(signer(wall=wall)))


def test_first_secret_signs_and_all_are_accepted() -> None:
    old, both, turned, new = (
        signer(SECRET),
        signer(SECRET, OTHER_SECRET),
        signer(OTHER_SECRET, SECRET),
        signer(OTHER_SECRET),
    )
    for sender, receiver in ((old, both), (both, old), (both, turned), (turned, both), (turned, new), (new, turned)):
        challenge = verify(receiver, sign(sender))
        sender.verify_response(challenge, receiver.sign_response(challenge, "", b""), "", b"")
    assert error_of(verify, new, sign(old)) == WRONG
    assert error_of(verify, old, sign(turned)) == WRONG


def test_response_is_valid_for_its_request_only() -> None:
    sender, receiver = signer(), signer()
    mac = receiver.sign_response(CHALLENGE, "", b"answer")
    later = CHALLENGE._replace(nonce=NONCE[::-1])
    assert error_of(sender.verify_response, later, mac, "", b"answer") == WRONG_RESPONSE
    assert error_of(sender.verify_response, CHALLENGE, mac, "", b"another") == WRONG_RESPONSE
    assert error_of(sender.verify_response, CHALLENGE, mac, "deflate", b"answer") == WRONG_RESPONSE
    unsigned = Like("its answer has no signature; ... PEER_SECRET_FILE ...")
    assert error_of(sender.verify_response, CHALLENGE, "", "", b"answer") == unsigned


def test_response_cannot_be_used_as_request_nor_the_reverse() -> None:
    sender, receiver = signer(), signer()
    challenge, signature = sender.sign_request("POST", "/exchange", "", b"body")
    mac = receiver.sign_response(challenge, "", b"body")
    assert error_of(verify, receiver, f"{challenge.time} {challenge.nonce} {BODY_HASH} {mac}") == WRONG
    assert error_of(sender.verify_response, challenge, signature[-64:], "", b"body") == WRONG_RESPONSE


def test_signatures_are_compared_in_constant_time(monkeypatch: pytest.MonkeyPatch) -> None:
    compared: list[tuple[int, int]] = []

    def compare(one: str, other: str) -> bool:
        compared.append((len(one), len(other)))
        return False

    monkeypatch.setattr("hmac.compare_digest", compare)
    error_of(verify, signer(OTHER_SECRET, SECRET), sign(signer()))
    assert compared == [(64, 64), (64, 64)]


TEXT = st.text("ab:\n\0", max_size=5)


@given(st.tuples(*[TEXT] * 8), st.tuples(*[TEXT] * 8))
def test_no_two_messages_have_the_same_mac(one: tuple[str, ...], other: tuple[str, ...]) -> None:
    def signed(message: tuple[str, ...]) -> str:
        direction, cluster, method, path, time, nonce, coding, body_hash = message
        return mac_of(SECRET, direction, cluster, Challenge(method, path, time, nonce), coding, body_hash)

    assert (signed(one) == signed(other)) == (one == other)


def test_only_valid_messages_fill_the_replay_cache() -> None:
    receiver = signer()
    signature = sign(signer())
    verify(receiver, signature)
    for _ in range(10):
        error_of(verify, receiver, sign(signer(OTHER_SECRET)))
        error_of(verify, receiver, signature)
    assert size(receiver._replay_cache) == 1


@pytest.mark.slow
def test_messages_of_distant_times_leave_capacity_for_later() -> None:
    cache = ReplayCache()
    for second in (*range(-60, -6), *range(7, 61)):
        accepted(cache, 1000, NOON + second * SECOND, NOON)
    for second in range(120):
        now = NOON + second * SECOND
        assert accepted(cache, 100, now, now) == 100, f"after {second} s"


def test_flood_affects_only_its_own_seconds() -> None:
    cache = ReplayCache()
    cache.add(NOON, b"first", NOON)
    assert accepted(cache, 6000, NOON, NOON) == 4799
    assert error_of(cache.add, NOON, b"another", NOON) == Like("too many messages ...")
    assert accepted(cache, 6000, NOON + 3 * SECOND, NOON) == 4800
    assert accepted(cache, 100, NOON + 6 * SECOND, NOON + 6 * SECOND) == 100
    assert error_of(cache.add, NOON, b"first", NOON + 60 * SECOND) == "the message was sent before"


def sign_on(link: NonceSequence, sender: Signer) -> str:
    return sender.sign_request("POST", "/exchange", "", b"body", link)[1]


@pytest.mark.slow
def test_link_carries_any_number_of_requests_per_second() -> None:
    sender, receiver, link = signer(), signer(), NonceSequence()
    signatures = [sign_on(link, sender) for _ in range(6000)]
    assert len({verify(receiver, signature) for signature in signatures}) == 6000
    assert {error_of(verify, receiver, signatures[at]) for at in (0, 3000, -1)} == {"the message was sent before"}


def test_request_is_refused_again_after_its_sender_has_reconnected_or_restarted() -> None:
    wall = FakeWallClock()
    sender, receiver, link = signer(wall=wall), signer(wall=wall), NonceSequence()
    recorded = sign_on(link, sender)
    verify(receiver, recorded)
    for later_sender, later_link in ((sender, link), (sender, NonceSequence()), (signer(wall=wall), NonceSequence())):
        wall.now += 19 * SECOND
        verify(receiver, sign_on(later_link, later_sender))
        assert error_of(verify, receiver, recorded) == "the message was sent before"


def test_counter_of_a_recorded_request_can_not_be_raised() -> None:
    signature = sign_on(NonceSequence(), signer())
    assert error_of(verify, signer(), signature.replace("000000000001 ", "000000000002 ")) == WRONG


def test_restarted_receiver_accepts_a_recorded_request_once_and_only_for_a_minute() -> None:
    """The replay cache is in memory. Merging a peer's entries a second time changes nothing."""
    wall = FakeWallClock()
    recorded = sign_on(NonceSequence(), signer(wall=wall))
    restarted = signer(wall=wall)
    verify(restarted, recorded)
    assert error_of(verify, restarted, recorded) == "the message was sent before"
    wall.now += 61 * SECOND
    assert error_of(verify, signer(wall=wall), recorded).startswith("the clocks of the two nodes differ by -61 s")
