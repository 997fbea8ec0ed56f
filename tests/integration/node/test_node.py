"""A whole node in this process: the cases that take real time, such as timeouts."""

import json
from pathlib import Path

from tests.unit.whole_node import get_from_client_port, running


def test_seed_file_may_have_more_values_than_a_request(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    path.write_text(json.dumps({str(number): {"value": "1"} for number in range(30_000)}))
    with running(SEED_FILE=str(path)) as node:
        assert get_from_client_port(node, "/map?k=29999") == (200, "29999=1\n")
