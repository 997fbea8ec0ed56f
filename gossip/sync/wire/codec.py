"""The wire format: messages to bytes and back. `docs/protocol.md` describes it, and changes together with this module.

Rule 1: every limit on bytes from peers is enforced here. A count is trusted only once the bytes that it promises are
        there.
Rule 2: a section with an unknown tag is skipped, so that later versions can add some. An unknown version is refused.
"""

import struct
import zlib
from collections.abc import Iterator
from functools import lru_cache
from ipaddress import IPv6Address

from gossip.store.entry import Entry, new_entry
from gossip.store.merkle import FANOUT, FIRST_LEAF, SUBTREES
from gossip.sync.wire.messages import (
    BroadcastRange,
    EvictionWatermark,
    GcWatermark,
    KeyDigest,
    KeyVersion,
    Message,
    Newcomer,
    NodeMeta,
    PeerFault,
    SyncWindow,
)

VERSION = 1
CONTENT_TYPE = "application/vnd.gossipcar.exchange"

MAX_ITEMS = 131_072
"""Sections and items that one message may have. A message of 512 KiB never has more, but 10 kB of compressed data could
hold a million, and each costs time."""

_MAGIC = b"GC"
_HEADER = struct.Struct(">2sBBQQQQQIB")
_OPENING, _TRUNCATED, _LEAVING, _STARTING, _JOINING = 1, 2, 4, 8, 16

_SECTION = struct.Struct(">BI")
_HEADER_BYTES, _SECTION_BYTES = _HEADER.size, _SECTION.size
_SUMMARIES, _LISTINGS, _WANTS, _ENTRIES, _RELAY_TO = 1, 2, 3, 4, 5
_SYNC_WINDOW, _FORGOTTEN, _EVICTED, _NEWCOMERS, _NAME = 7, 8, 9, 10, 11
# Tag 6 is reserved. Version 0.2.0 asks for a full sync with it, and compares if the answer doesn't have it.

_SUMMARY = struct.Struct(f">I{FANOUT}Q")
_LISTING = struct.Struct(">IBI")
_LISTED_KEY = struct.Struct(">QIH")
_WANT = struct.Struct(">H")
_COUNT = struct.Struct(">I")
_ENTRY = struct.Struct(">QQHIHB")
_VALUE, _TOMBSTONE = 0, 1
_RANGE = struct.Struct(">QQQ")
_WINDOW = struct.Struct(">QQ")
_NEWCOMER = struct.Struct(">Q16s")
_ITEM_BYTES = {_SUMMARIES: _SUMMARY.size, _NEWCOMERS: _NEWCOMER.size}
"""Sections whose items all have the same length. Other sections count their items themselves."""
_MAX_NAME_BYTES = 1000

SUMMARY_BYTES = _SUMMARY.size
LISTING_BYTES = _LISTING.size
LISTED_KEY_BYTES = _LISTED_KEY.size
WANT_BYTES = _WANT.size
ENTRY_BYTES = _ENTRY.size
"""What each item takes in a message, without its keys, value and attributes."""


class MalformedMessage(PeerFault):
    """The bytes are not a message."""

    kind = "malformed message"


class UnknownVersion(PeerFault):
    """The message is of a protocol version that this node doesn't know."""

    kind = "unknown protocol version"


def to_branch(message: Message, relay_to: BroadcastRange) -> Message:
    """Returns an encoded push for one of its receivers."""
    encoded = message.encoded + _SECTION.pack(_RELAY_TO, _RANGE.size) + _RANGE.pack(*relay_to)
    return Message(
        message.sender, truncated=message.truncated, entries=message.entries, relay_to=relay_to, encoded=encoded
    )


def encode(message: Message) -> bytes:
    if message.encoded:
        return message.encoded
    sender = message.sender
    flags = _OPENING * message.opening | _TRUNCATED * message.truncated
    flags |= _LEAVING * sender.leaving | _STARTING * sender.starting | _JOINING * sender.joining
    cluster = sender.cluster.encode()
    numbers = sender[1:6]  # from `node_id` to `max_value_bytes`
    header = _HEADER.pack(_MAGIC, VERSION, flags, *numbers, message.refused, len(cluster))
    sections: dict[int, list[bytes]] = {}
    if message.summaries:
        sections[_SUMMARIES] = [_SUMMARY.pack(subtree, *summary) for subtree, summary in message.summaries.items()]
    if message.listings:
        sections[_LISTINGS] = [piece for listing in message.listings for piece in _encode_listing(listing)]
    if message.wants:
        sections[_WANTS] = [piece for key in message.wants for piece in (_WANT.pack(len(key)), key)]
    if message.entries:
        sections[_ENTRIES] = _encode_entries(message.entries)
    if sender.sync_window != (0, 0):
        sections[_SYNC_WINDOW] = [_WINDOW.pack(*sender.sync_window)]
    if sender.forgotten:
        sections[_FORGOTTEN] = [_WINDOW.pack(*sender.forgotten)]
    if sender.evicted:
        sections[_EVICTED] = [_WINDOW.pack(*sender.evicted)]
    if sender.name or sender.version:
        sections[_NAME] = [f"{sender.version}\n{sender.name}".encode()]
    if message.newcomers:
        sections[_NEWCOMERS] = [_NEWCOMER.pack(node_id, _pack_ip(host)) for node_id, host in message.newcomers]
    if message.relay_to:
        sections[_RELAY_TO] = [_RANGE.pack(*message.relay_to)]
    encoded = [header, cluster]
    for tag, pieces in sections.items():
        encoded.append(_SECTION.pack(tag, sum(map(len, pieces))))
        encoded += pieces
    return b"".join(encoded)


def _pack_ip(host: str) -> bytes:
    """Returns the 16 bytes of an IPv6 address. Those of IPv4 are mapped (RFC 4291, section 2.5.5.2)."""
    return IPv6Address(host if ":" in host else f"::ffff:{host}").packed


def _unpack_ip(packed: bytes) -> str:
    address = IPv6Address(packed)
    return str(address.ipv4_mapped or address)


def _encode_listing(listing: KeyDigest) -> Iterator[bytes]:
    yield _LISTING.pack(listing.subtree, listing.partial, len(listing.keys))
    for key, listed in listing.keys.items():
        yield _LISTED_KEY.pack(listed.stamp, listed.check, len(key))
    yield from listing.keys


def _encode_entries(entries: list[tuple[bytes, Entry]]) -> list[bytes]:
    """The fixed-size records come first, so that the receiver can decode them in one go."""
    records = [_COUNT.pack(len(entries))]
    contents: list[bytes] = []
    for key, (time, node_id, value, attributes) in entries:
        kind = _TOMBSTONE if value is None else _VALUE
        content = value or b""
        records.append(_ENTRY.pack(time, node_id, len(key), len(content), len(attributes), kind))
        contents += (key, content, attributes)
    return records + contents


def decode(data: bytes) -> Message:
    """Raises MalformedMessage or UnknownVersion, each with a sentence that says why."""
    try:
        return _decode(data)
    except (struct.error, UnicodeDecodeError) as error:
        raise MalformedMessage(f"the message is malformed: {error}") from None


def decode_entries(data: bytes) -> list[tuple[bytes, Entry]]:
    """Returns the entries that `split_push` has found. Raises MalformedMessage."""
    entries: list[tuple[bytes, Entry]] = []
    try:
        _read_entries(data, entries, items=1)
    except (struct.error, UnicodeDecodeError) as error:
        raise MalformedMessage(f"the message is malformed: {error}") from None
    return entries


def split_push(data: bytes) -> tuple[bytes, bytes]:
    """Returns the entries with which a push begins, still encoded, and all else that it says."""
    try:
        start = _HEADER_BYTES + data[_HEADER_BYTES - 1]
        tag, length = _SECTION.unpack_from(data, start)
    except (IndexError, struct.error):
        return b"", data
    if tag != _ENTRIES:
        return b"", data
    content = start + _SECTION_BYTES
    end = content + length
    return data[content:end], data[:start] + data[end:]


def asks_for_nothing(data: bytes) -> bool:
    """Returns whether a message only brings entries, or none. If not, or if it is malformed, answering takes longer."""
    return _says_only_who_sends(split_push(data)[1])


@lru_cache(maxsize=64)  # pushes repeat what their sender says
def _says_only_who_sends(data: bytes) -> bool:
    position = _HEADER_BYTES + data[_HEADER_BYTES - 1] if len(data) >= _HEADER_BYTES else -1
    while 0 <= position <= len(data) - _SECTION_BYTES:
        tag, length = _SECTION.unpack_from(data, position)
        if tag in (_SUMMARIES, _LISTINGS, _WANTS):
            return False
        position += _SECTION_BYTES + length
    return position == len(data)


def sent_fingerprint(data: bytes) -> int | None:
    """Returns the fingerprint of the sender's store; None if the message is too short."""
    return int(_HEADER.unpack_from(data)[6]) if len(data) >= _HEADER_BYTES else None


def _decode(data: bytes) -> Message:
    """Small sections are decoded here: each push has them, and calls would take longer than the work."""
    if len(data) < _HEADER_BYTES:
        raise _wrong_size(data, _HEADER_BYTES)
    magic, version, flags, *numbers, refused, cluster_length = _HEADER.unpack_from(data)
    if magic != _MAGIC:
        raise MalformedMessage("this is not a Gossipcar message")
    if version != VERSION:
        raise UnknownVersion(f"protocol version {version} is not supported; this node uses version {VERSION}")
    message = Message(_NOBODY, bool(flags & _OPENING), bool(flags & _TRUNCATED), refused)
    sync_window, forgotten, evicted, name, own_version = _NOBODY.sync_window, None, None, "", ""
    items, end = 0, _HEADER_BYTES + cluster_length
    if end > len(data):
        raise _wrong_size(data, end)
    cluster = data[_HEADER_BYTES:end].decode()
    while end < len(data):
        tag, length = _SECTION.unpack_from(data, end)
        start = end + _SECTION_BYTES
        end = start + length
        items += 1 + (length // _ITEM_BYTES[tag] if tag in _ITEM_BYTES else 0)
        if end > len(data) or items > MAX_ITEMS:
            raise _wrong_size(data, end)
        if tag == _SYNC_WINDOW:
            sync_window = SyncWindow(*_WINDOW.unpack(data[start:end]))
        elif tag == _FORGOTTEN:
            forgotten = GcWatermark(*_WINDOW.unpack(data[start:end]))
        elif tag == _EVICTED:
            evicted = EvictionWatermark(*_WINDOW.unpack(data[start:end]))
        elif tag == _NAME:
            if length > _MAX_NAME_BYTES:
                raise MalformedMessage("the name of a node is too long")
            own_version, _, name = data[start:end].decode().partition("\n")
        elif tag == _RELAY_TO:
            message.relay_to = BroadcastRange(*_RANGE.unpack(data[start:end]))
        elif tag == _ENTRIES:
            items = _read_entries(data[start:end], message.entries, items)
        elif tag == _LISTINGS:
            items = _read_listings(data[start:end], message.listings, items)
        elif tag == _WANTS:
            items = _read_wants(data[start:end], message.wants, items)
        elif tag == _SUMMARIES:
            for subtree, *fingerprints in _SUMMARY.iter_unpack(data[start:end]):
                if subtree >= FIRST_LEAF:
                    raise MalformedMessage(f"subtree {subtree} has no children")
                message.summaries[subtree] = tuple(fingerprints)
        elif tag == _NEWCOMERS:
            for node, ip in _NEWCOMER.iter_unpack(data[start:end]):
                message.newcomers.append(Newcomer(node, _unpack_ip(ip)))
    leaving, starting, joining = (bool(flags & flag) for flag in (_LEAVING, _STARTING, _JOINING))
    fields = (cluster, *numbers, leaving, sync_window, starting, forgotten, evicted, joining, name, own_version)
    message.sender = NodeMeta._make(fields)
    return message


_NOBODY = NodeMeta("", 0, 0, 0, 0, 0, leaving=False)
"""Stands for the sender until all about it is decoded."""


def _wrong_size(data: bytes, end: int) -> MalformedMessage:
    """Returns the error for data that should go on up to `end`, or else has too many items."""
    if end > len(data):
        return MalformedMessage(f"the message ends {end - len(data)} bytes too early")
    return MalformedMessage(f"the message has more than {MAX_ITEMS} items")


def _check_key(key: bytes) -> bytes:
    if not key:
        raise MalformedMessage("a key is empty")
    if not key.isascii():
        key.decode()
    return key


def _read_listings(data: bytes, listings: list[KeyDigest], items: int) -> int:
    """Adds the listings of a section to a list. Counts items like `_read_entries`."""
    end = 0
    while end < len(data):
        subtree, partial, count = _LISTING.unpack_from(data, end)
        if subtree >= SUBTREES:
            raise MalformedMessage(f"there is no subtree {subtree}")
        start = end + _LISTING.size
        end = start + count * _LISTED_KEY.size
        items += 1 + count
        if end > len(data) or items > MAX_ITEMS:
            raise _wrong_size(data, end)
        keys = {}
        for time, check, length in _LISTED_KEY.iter_unpack(data[start:end]):
            start, end = end, end + length
            keys[_check_key(data[start:end])] = KeyVersion(time, check)
        listings.append(KeyDigest(subtree, keys, bool(partial)))
    if end > len(data):
        raise _wrong_size(data, end)
    return items


def _read_wants(data: bytes, wants: list[bytes], items: int) -> int:
    """Adds the keys of a section to a list. Counts items like `_read_entries`."""
    end = 0
    while end < len(data):
        (length,) = _WANT.unpack_from(data, end)
        start = end + _WANT.size
        end = start + length
        items += 1
        if end > len(data) or items > MAX_ITEMS:
            raise _wrong_size(data, end)
        wants.append(_check_key(data[start:end]))
    return items


def _read_entries(data: bytes, entries: list[tuple[bytes, Entry]], items: int) -> int:
    """Adds the entries of a section to a list. Returns the number of items in the message, which had `items` before.

    Slices keys, values and attributes directly: for thousands of entries, calls would double the time.
    """
    node_ids: dict[int, int] = {}  # one int object for each node, not for each entry
    end = 0
    while end < len(data):
        (count,) = _COUNT.unpack_from(data, end)
        start = end + _COUNT.size
        end = start + count * _ENTRY.size
        items += 1 + count
        if end > len(data) or items > MAX_ITEMS:
            raise _wrong_size(data, end)
        for time, node_id, key_length, value_length, attributes_length, kind in _ENTRY.iter_unpack(data[start:end]):
            start, end = end, end + key_length
            key = _check_key(data[start:end])
            start, end = end, end + value_length
            value: bytes | None = data[start:end]
            start, end = end, end + attributes_length
            if kind != _VALUE:
                if kind != _TOMBSTONE or value:
                    raise MalformedMessage(f"an entry has the unknown kind {kind}, or is a tombstone with a value")
                value = None
            entry = new_entry((time, node_ids.setdefault(node_id, node_id), value, data[start:end]))
            entries.append((key, entry))
    if end > len(data):
        raise _wrong_size(data, end)
    return items


CODING = "deflate"
"""The content coding of compressed bodies, which is zlib's format (RFC 9110, section 8.4.1.2)."""

_MIN_COMPRESSED = 1024
"""Smaller bodies fit into one packet anyway."""
_SAMPLE = 8 * 1024
"""Bytes from the middle of a body that are compressed first, to see whether it pays."""
_WORTHWHILE = 0.8
"""The compressed sample must be smaller than this part of the original."""
_FASTEST = 1


class DecompressionError(Exception):
    """The body isn't compressed correctly, or its content is too long; the text says which."""


@lru_cache(maxsize=1)  # several peers get the same push
def compress(body: bytes) -> bytes | None:
    """Returns None if compression doesn't pay."""
    if len(body) < _MIN_COMPRESSED:
        return None
    middle = len(body) // 2
    sample = body[max(0, middle - _SAMPLE // 2) : middle + _SAMPLE // 2]
    if len(zlib.compress(sample, _FASTEST)) > _WORTHWHILE * len(sample):
        return None
    return zlib.compress(body, _FASTEST)


def decompress(body: bytes, max_bytes: int) -> bytes:
    """Raises DecompressionError if the content is longer than `max_bytes`, before it takes more memory."""
    reader = zlib.decompressobj()
    try:
        content = reader.decompress(body, max_bytes + 1)
    except zlib.error as error:
        raise DecompressionError(f"it is not valid compressed data: {error}") from None
    if len(content) > max_bytes:
        raise DecompressionError(f"it is too long (limit {max_bytes} bytes)")
    if not reader.eof or reader.unused_data:
        raise DecompressionError("there is data missing or left over at its end")
    return content
