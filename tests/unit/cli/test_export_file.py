"""The files that `import` reads: those of earlier releases, and compressed, re-encoded and damaged ones."""

import gzip
import io
import json
import random
import tracemalloc
from pathlib import Path

import pytest

from gossip.cli.export_file import DamagedFile, read_batches
from gossip.cli.file_lines import Input
from gossip.keyspace.attributes import COLLECTION_FLAGS
from gossip.store.keys.sessions import is_session_key
from tests.support.fakes import text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.redis.serving import serving

EXPORTS = {path.stem: path.read_bytes() for path in Path(__file__).with_name("exports").iterdir()}
"""By release, a file that its `export` wrote. Every later release must import them whole, so never change the files."""

HEADER = '{"format": "gossipcar-export", "version": 1}\n'
RECORD = '{"key": "a", "value": "é"}\n'
EXPORT = HEADER + RECORD + '{"end": true, "keys": 1}\n'


class Pipe(io.RawIOBase):
    """A pipe that delivers one byte at a time."""

    def __init__(self, content):
        self._content = io.BytesIO(content)

    def readable(self):
        return True

    def readinto(self, buffer):
        return self._content.readinto(memoryview(buffer)[:1])


def batches_of(content, source=io.BytesIO):
    return read_batches(Input(io.BufferedReader(source(content.encode() if isinstance(content, str) else content))))


def records_in(content, source=io.BytesIO):
    return b"".join(batch.lines for batch in batches_of(content, source)).decode()


def error_for(content, source=io.BytesIO):
    with pytest.raises(DamagedFile) as raised:
        records_in(content, source)
    return str(raised.value)


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize("options", ["", "&skip_existing=1"])
def test_export_of_0_6_imports_whole(policy, options):
    api = Api(eviction_policy=policy)  # its clock stands still, so the values never expire
    (batch,) = batches_of(EXPORTS["0.6"])
    counts = json.loads(text_of(api.post(f"/import?line=2{options}", batch.lines)))
    assert (counts["imported"], counts["expired"]) == (30, 0)

    strings = {
        "db15:in-db-15": b"v",
        "db1:in-db-1": b"v",
        "flags/dark-mode": b"on",
        "http/binary": b"\xff\0\n\xf5\xf6\xf7",
        "http/counter": b"-7",
        "http/counter-ttl": b"5",
        "http/empty": b"",
        "http/plain": b"hello",
        "http/renewed": b"x",
        "http/ttl": b"line 1\nline 2",
        "http/typed": b'{"a": 1}',
        'http/é "\\\n🙂': "é\u2028🙂".encode(),
        "mc:counter": b"15",
        "mc:flags": b"\x80\x04",
        "mc:plain": b"v",
        "mc:stale": b"old",
        "mc:stale-won": b"old",
        "redis:binary": b"\x80\x05\0",
        "redis:counter": b"42",
        "redis:counter-ttl": b"3",
        "redis:float": b"1.5",
        "redis:persisted": b"v",
        "redis:plain": b"v",
        "redis:ttl": b"v",
    }
    entries = {key.decode(): api.store.get(key) for key in api.keyspace.all_keys()}
    assert {key: entries[key].value for key in strings} == strings
    assert {key: entry.expires_at for key, entry in entries.items() if entry.expires_at} == {
        "db15:in-db-15": 2586661727933239,
        "http/counter-ttl": 2586661726524162,
        "http/renewed": 2586661726585675,
        "http/ttl": 2586661726340324,
        "mc:flags": 2113621726000000,
        "redis:counter-ttl": 2586661726883514,
        "redis:hash-ttl": 2586661727325985,
        "redis:set-ttl": 2586661727518018,
        "redis:ttl": 2586661726801142,
    }
    assert [entries[key].content_type for key in ("http/ttl", "http/typed")] == [b"text/plain", b"application/json"]
    memcached = [entries[f"mc:{name}"] for name in ("counter", "flags", "plain", "stale", "stale-won")]
    assert [entry.client_flags for entry in memcached] == [3, 4294967295, 0, 1, 0]
    assert [entry.lease_flags for entry in memcached] == [0, 0, 0, 2, 3]
    evictable = [entries[key].is_evictable for key in ("http/ttl", "mc:plain", "redis:ttl", "redis:plain", "redis:set")]
    assert evictable == [False, True, *[policy == "allkeys-lru"] * 3]

    with serving(api=api) as node, node.client() as client:
        assert client.ask("HGETALL", "redis:hash") == [b"tea", b"2", b"milk", b"1"]
        assert client.ask("HGETALL", "redis:hash-binary") == [b"\xf5\xf6", b"\xf7\xff", b"", b""]
        assert client.ask("HGETALL", "redis:hash-ttl") == [b"a", b"1"]
        assert sorted(client.ask("SMEMBERS", "redis:set")) == [b"ann", b"bob"]
        assert sorted(client.ask("SMEMBERS", "redis:set-ttl")) == [b"1", b"\xff"]
        assert client.ask("INCR", "redis:counter") == 43
        assert client.pipeline([("SELECT", 1), ("HGETALL", "hash-in-db-1")])[1] == [b"a", b"1"]
        client.ask("FLUSHALL")
    assert sorted(key.decode() for key in api.keyspace.all_keys()) == [
        key for key in strings if key.startswith(("flags/", "http/"))
    ]


KEYS = {
    "0.6": 30,
    "0.8": 34,
    "0.9": 39,
    "0.10": 68,
    "0.11": 78,
    "0.12": 83,
    "0.13": 91,
    "0.14": 102,
    "0.15": 111,
    "0.16": 72,
}


@pytest.mark.parametrize("release", sorted(EXPORTS))
def test_export_of_a_release_is_imported_whole(release):
    api, (batch,) = Api(), batches_of(EXPORTS[release])
    assert json.loads(text_of(api.post("/import?line=2", batch.lines)))["imported"] == KEYS[release]
    exported = text_of(api.post("/export", b"")).splitlines()
    for line, original in zip(exported, batch.lines.splitlines(), strict=True):
        expected = json.loads(original)
        is_from_redis = expected.get("flags", COLLECTION_FLAGS) == COLLECTION_FLAGS
        if is_from_redis and "expiry" in expected and not is_session_key(expected["key"].encode()):  # it is kept now
            expected = {name: field for name, field in expected.items() if name not in ("evictable", "flags")}
        # A counter's total becomes a plain value, unless it is negative.
        assert json.loads(line) | {"counter": None} == expected | {"counter": None}


def test_sorted_set_of_an_export_keeps_its_scores():
    api, (batch,) = Api(), batches_of(EXPORTS["0.9"])
    api.post("/import?line=2", batch.lines)
    with serving(api=api) as node, node.client() as client:
        assert client.ask("ZRANGE", "redis:zset", 0, -1, "WITHSCORES") == [b"ann", b"1.5", b"bob", b"3", b"cay", b"3"]


@pytest.mark.parametrize("source", [io.BytesIO, Pipe])
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_compression_and_encoding_are_found_by_the_content(source, pack, encoding):
    assert records_in(pack(EXPORT.encode(encoding)), source) == RECORD


@pytest.mark.parametrize(
    "note",
    [
        'Defaulted container "gossipcar" out of: gossipcar, app\n',
        "Defaulting container name to app.\nUse 'kubectl describe pod/web -n shop' to see all of the containers.\n",
        "Unable to use a TTY - input is not a terminal or the right kind of file\r\n",
    ],
)
def test_notes_of_kubectl_before_the_header_are_skipped(note):
    assert [*batches_of(note + EXPORT)] == [(note.count("\n") + 2, RECORD.encode())]


def test_header_and_end_line_count_in_any_letter_case():
    assert records_in('{"Format": "gossipcar-export", "VERSION": 1}\n' + RECORD + '{"End": true, "Keys": 1}') == RECORD
    assert records_in(EXPORT.replace('"version": 1', '"Version": 2, "version": 1')) == RECORD
    assert error_for(EXPORT.replace('"keys": 1', '"Keys": 1, "KEYS": 2')) == (
        Like("line 3: ... 'Keys' and 'KEYS' ... keep only 'keys'")
    )


@pytest.mark.parametrize(("encoding", "invalid"), [("utf-8", b"\xe9"), ("utf-16", b"\xdc\xdc")])
@pytest.mark.parametrize("records", [0, 1000])
def test_byte_that_is_no_text_is_refused_with_its_line(encoding, invalid, records):
    content = (HEADER + RECORD * records).encode(encoding) + invalid + b"more"
    assert error_for(content).startswith(f"line {records + 2} has the byte {invalid[0]:#x};")


@pytest.mark.slow
def test_damaged_gzip_file_yields_no_record_and_a_pipe_warns():
    packed = gzip.compress((HEADER + RECORD * 2000 + '{"end": true, "keys": 2000}').encode(), compresslevel=0)
    damaged = packed.replace(b'"a"', b'"b"', 1)
    with pytest.raises(DamagedFile, match=r"^the gzip data is damaged;"):
        next(batches_of(damaged))
    assert error_for(damaged, Pipe).startswith("the gzip data is damaged, so the values")


@pytest.mark.parametrize("source", [io.BytesIO, Pipe])
def test_gzip_data_that_is_cut_off_anywhere_is_refused(source):
    packed = gzip.compress(EXPORT.encode())
    errors = {error_for(packed[:size], source).partition(";")[0] for size in range(2, len(packed))}
    assert errors == {"the gzip data is cut off"}


def test_random_damage_gives_the_records_or_a_short_printable_error():
    rng, packed = random.Random(1), gzip.compress(EXPORT.encode(), mtime=0)
    errors = set()
    for _ in range(500):
        position = rng.randrange(len(packed))
        damaged = packed[:position] + rng.randbytes(rng.randrange(3)) + packed[position + rng.randrange(3) :]
        for content in (damaged, rng.randbytes(rng.randrange(100))):
            try:
                assert records_in(content) == RECORD
            except DamagedFile as error:
                errors.add(str(error))
    assert [error for error in errors if not error.isprintable() or len(error) > 200] == []


@pytest.mark.slow
def test_memory_does_not_grow_with_the_unpacked_size():
    megabyte = gzip.compress(f'{{"key": "a", "value": "{"x" * 2**16}"}}\n'.encode() * 16)
    packed = gzip.compress(HEADER.encode()) + megabyte * 25 + gzip.compress(b'{"end": true, "keys": 400}')
    tracemalloc.start()
    try:
        assert sum(batch.lines.count(b"\n") for batch in batches_of(packed)) == 400
        assert tracemalloc.get_traced_memory()[1] < 20 * 2**20
    finally:
        tracemalloc.stop()
