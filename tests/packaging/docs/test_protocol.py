"""The examples in `docs/internals/protocol.md` are what a node computes and sends."""

import re

from gossip.clock import HybridClock
from gossip.parsing.address import Address
from gossip.security.signing import Signer
from gossip.store.entries.entry import Entry
from gossip.store.merkle import FIRST_LEAF, fingerprint, leaf_index
from gossip.store.store import Store
from gossip.sync.push.broadcast import ring_positions
from gossip.sync.wire import codec
from gossip.sync.wire.delta import apply_delta
from gossip.sync.wire.messages import Message
from tests.packaging.docs.markdown import DOCS
from tests.support.fakes import WholeExchanges, make_protocol

PAGE = (DOCS / "internals/protocol.md").read_text()
TIME = 1_700_000_000_000_000
ENTRY = Entry(TIME, 0x0123456789ABCDEF, b"hello")


def node(node_id: int) -> tuple[Store, WholeExchanges]:
    store = Store(node_id, HybridClock(lambda: TIME))
    return store, make_protocol(store, "gossipcar")


def example_bytes() -> list[bytes]:
    """The blocks of annotated hexadecimal bytes."""
    before_deltas = PAGE.partition("### Deltas")[0]
    blocks = re.findall(r"```text\n((?: *(?:[0-9a-f]{2} )+ .*\n)+)```", before_deltas)
    return [bytes.fromhex("".join(line.strip().partition("  ")[0] for line in block.splitlines())) for block in blocks]


def test_example_messages_are_what_nodes_send() -> None:
    (caller_store, caller), (_, called) = node(0x0123456789ABCDEF), node(0xFEDCBA9876543210)
    caller_store.merge([(b"greeting", ENTRY)])
    sent: list[bytes] = []

    def send(message: Message) -> Message:
        answer, _ = called.answer(message)
        sent.extend([codec.encode(message), codec.encode(answer)])
        return answer

    assert caller.sync_with(send).in_sync
    opening, want, entry, end = sent
    header_bytes, metadata_bytes = 49 + len("gossipcar"), 98
    assert example_bytes() == [opening, *(message[header_bytes:-metadata_bytes] for message in (want, entry))]
    assert (len(opening), len(end)) == (192, header_bytes + metadata_bytes)


def test_example_delta_is_right() -> None:
    lines = PAGE.partition("### Deltas")[2].split("```")[1].splitlines()[1:]
    delta = bytes.fromhex("".join(re.match(r"(?:[0-9a-f]{2} {1,2})+", line)[0] for line in lines))
    assert apply_delta(b"Hello ", delta, 100) == b"hello world"


def test_example_hashes_are_right() -> None:
    tombstone = ENTRY._replace(value=None)
    assert f"`{fingerprint(b'greeting', ENTRY):016x}` and its leaf is {FIRST_LEAF + leaf_index(b'greeting')}" in PAGE
    assert f"fingerprint `{fingerprint(b'greeting', tombstone):016x}`" in PAGE.replace("\n", " ")
    assert f"is at position {ring_positions(1, [Address('10.0.0.1', 46747)])[0]}" in PAGE


def test_example_signature_is_right() -> None:
    example = re.search(r"```text\n(\d+ [0-9a-f]{32}\n[0-9a-f]{64}\n[0-9a-f]{64})\n```", PAGE)
    assert example
    signature = example[1].replace("\n", " ")
    signer = Signer(lambda: [b"0123456789abcdef"], "gossipcar", lambda: TIME)
    signer.verify_body(signer.verify_request("POST", "/exchange", "", signature)[1], b"GC")
