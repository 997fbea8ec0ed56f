"""A JSON field counts in any letter case: in `POST /map`, in records, and in SEED_FILE."""

import json
import random

import pytest

from gossip.config.settings import SettingError
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome, seeds_in


def write(api, path, fields):
    return api.post(path, {"k": fields} if path == "/map" else {"Key": "k", **fields})


@pytest.mark.parametrize("path", ["/map", "/import"])
def test_fields_count_in_any_letter_case(path, caplog):
    rng, api = random.Random(1), Api()
    for _ in range(100):
        value = rng.choice([("value", "v"), ("base64", "dg==")])
        expiry = rng.choice([("ttl", 600), ("expiry", 1700000600000000)])
        fields = {
            "".join(rng.choice([letter.lower(), letter.upper()]) for letter in name): content
            for name, content in (value, expiry, ("contentType", "a/B"))
        }
        assert write(api, path, fields).status == 200
        entry = api.store.get(b"k")
        assert (entry.value, entry.expires_at, entry.content_type) == (b"v", 1700000600000000, b"a/B")
    assert caplog.records == []


def test_keys_of_the_map_stay_case_sensitive():
    api = Api()
    assert api.post("/map", {"ttl": {"Value": "1"}, "TTL": {"Value": "2"}, "Key": {"Value": "3"}}).status == 200
    assert api.values() == {b"ttl": b"1", b"TTL": b"2", b"Key": b"3"}


@pytest.mark.parametrize(("path", "place"), [("/map", "in the entry of 'k',"), ("/import", "line 1:")])
def test_two_spellings_must_have_the_same_value(path, place):
    api = Api()
    message = Like(f"{place} the fields 'TTL' and 'Ttl' ... keep only 'ttl'")
    assert outcome(write(api, path, {"value": "v", "TTL": 5, "Ttl": 6})) == (422, message)
    assert api.values() == {}
    assert write(api, path, {"value": "v", "TTL": 5, "Ttl": 5}).status == 200


@pytest.mark.parametrize(
    ("fields", "expiry"),
    [
        ({"value": "v", "Value": "other"}, 0),
        ({"Base64": "eA==", "value": "v"}, 0),
        ({"VALUE": "other", "base64": "dg=="}, 0),
        ({"value": "v", "TTL": 9, "ttl": 5, "Ttl": "soon"}, 1700000005000000),
        ({"value": "v", "ttl": None, "TTL": 9}, 0),
    ],
)
def test_documented_spelling_wins_in_an_entry_with_a_warning(fields, expiry, caplog):
    api = Api()
    assert write(api, "/map", fields).status == 200
    assert (api.store.get(b"k").value, api.store.get(b"k").expires_at) == (b"v", expiry)
    assert {*caplog.messages} == {"input ignored"}


def test_zero_in_another_spelling_of_ttl_means_no_ttl():
    api = Api()
    assert write(api, "/map", {"value": "v", "TTL": 0}).status == 200
    assert (api.store.get(b"k").value, api.store.get(b"k").expires_at) == (b"v", 0)


def test_no_spelling_wins_in_a_record():
    message = Like("line 1: the fields 'value' and 'Value' ... keep only 'value'")
    assert outcome(write(Api(), "/import", {"value": "v", "Value": "other"})) == (422, message)


def test_fields_of_initial_values_count_in_any_letter_case(tmp_path):
    seeds = {"a": {"Value": "1"}, "expired": {"value": "2", "Expiry": 10**15}}
    assert seeds_in(tmp_path, json.dumps(seeds).encode()) == {b"a": b"1"}
    with pytest.raises(SettingError, match="cannot have a ttl"):
        seeds_in(tmp_path, b'{"a": {"value": "1", "TTL": 5}}')
