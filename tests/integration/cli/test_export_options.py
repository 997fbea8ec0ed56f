"""The options of the commands `export` and `import` for files: a prefix, gzip, and skipping existing keys."""

import gzip

from gossip.client import Client
from tests.support.commands import run_command
from tests.support.nodes import RunningNode


def test_part_of_a_map_is_exported_and_imported_from_gzip_without_undoing_changes(tmp_path):
    file = tmp_path / "map.jsonl.gz"
    with RunningNode() as source, RunningNode() as target, Client(target.url, 20) as client:
        for key in ("db1:changed", "db1:deleted", "db1:new", "other"):
            source.put(key, b"old")
        status, exported, _ = run_command(source.url, "export", "--prefix=db1:")
        assert (status, exported.splitlines()[-1]) == (0, b'{"end": true, "keys": 3}')
        file.write_bytes(gzip.compress(exported))
        client.put_many({"db1:changed": "newer", "db1:deleted": "newer"})
        client.delete("db1:deleted")
        report = b"imported 1 key; 2 existed or had been deleted\n"
        assert run_command(target.url, "import", str(file), "--skip-existing") == (0, report, "")
        assert {key: entry.value for key, entry in client.entries()} == {"db1:changed": b"newer", "db1:new": b"old"}
