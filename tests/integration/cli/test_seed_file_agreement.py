"""`import --check` and a starting node give the same verdict on each seed file."""

import gzip

import pytest

from gossip.config.settings import SettingError, load_settings
from gossip.seeds.reader import load_seed_file
from tests.support.commands import run

TEXT = '{"flags/a": "Köln",\r\n"flags/b": 2}\r\n'

ACCEPTED = {
    "UTF-8": TEXT.encode(),
    "UTF-8 with a BOM": TEXT.encode("utf-8-sig"),
    "UTF-16 LE with a BOM": f"\ufeff{TEXT}".encode("utf-16-le"),
    "UTF-16 BE with a BOM": f"\ufeff{TEXT}".encode("utf-16-be"),
    "after many blank lines": b"\n" * 10_000 + TEXT.encode(),
}
REFUSED = {
    "UTF-32": TEXT.encode("utf-32"),
    "gzip": gzip.compress(TEXT.encode()),
    "UTF-16 LE without a BOM": TEXT.encode("utf-16-le"),
    "UTF-16 BE without a BOM": TEXT.encode("utf-16-be"),
    "UTF-16 that is cut off": TEXT.encode("utf-16")[:-1],
    "Latin-1": TEXT.encode("latin-1"),
    "after a note of kubectl": b'Defaulted container "app"\n' + TEXT.encode(),
    "header of an export": b'{\n"format": "gossipcar-export",\n"version": 1\n}',
    "end line of an export": b'{"end": true, "keys": 1}',
    "deeply nested": b'{"a": %b}' % (b"[" * 5_000 + b"]" * 5_000),
}


@pytest.fixture
def path(tmp_path):
    return tmp_path / "seeds"


def read_as_node(path):
    return load_seed_file(load_settings({}, {"SEED_FILE": str(path)})).items


@pytest.mark.parametrize("form", ACCEPTED)
def test_check_and_node_accept(form, path):
    path.write_bytes(ACCEPTED[form])
    assert {key: item.value.decode() for key, item in read_as_node(path).items()} == {
        b"flags/a": "Köln",
        b"flags/b": "2",
    }
    assert run(["import", "--check", str(path)], {}) == (0, b"a valid seed file with 2 keys\n", "")


@pytest.mark.parametrize("form", REFUSED)
def test_check_and_node_refuse(form, path):
    path.write_bytes(REFUSED[form])
    with pytest.raises(SettingError, match="cannot be used"):
        read_as_node(path)
    status, output, errors = run(["import", "--check", str(path)], {})
    assert (status, output, "import takes" in errors) == (4, b"", True)
