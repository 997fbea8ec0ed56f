"""The options of the commands `export` and `import` for files: a prefix, gzip, and skipping existing keys."""

import gzip

from gossip.client import Client
from tests.support.commands import run_command
from tests.support.nodes import RunningNode


def test_part_of_a_map_is_exported_with_gzip_and_imported_without_undoing_changes(tmp_path):
    file = tmp_path / "map.jsonl.gz"
    with RunningNode() as source, RunningNode() as target, Client(target.url, 20) as client:
        for key in ("db1:changed", "db1:deleted", "db1:new", "other"):
            source.put(key, b"old")
        assert run_command(source.url, "export", str(file), "--prefix=db1:") == (0, b"", "")
        assert gzip.decompress(file.read_bytes()).endswith(b'{"end": true, "keys": 3}\n')
        client.put_many({"db1:changed": "newer", "db1:deleted": "newer"})
        client.delete("db1:deleted")
        report = b"imported 1 key; 2 existed or had been deleted\n"
        assert run_command(target.url, "import", str(file), "--skip-existing") == (0, report, "")
        assert {key: entry.value for key, entry in client.entries()} == {"db1:changed": b"newer", "db1:new": b"old"}
