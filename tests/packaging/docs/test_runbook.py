"""The runbook names log messages that the program writes, and its program copies a map."""

import re

import requests

from tests.packaging.docs.markdown import RUNBOOK
from tests.support.nodes import ROOT, RunningNode


def test_log_messages_exist() -> None:
    table = RUNBOOK.read_text().partition("## Log messages\n")[2]
    messages = [message for row in re.findall(r"^\| (`.*?) \|", table, re.MULTILINE) for message in row.split(", `")]
    assert len(messages) > 20
    source = "".join(path.read_text() for path in ROOT.glob("gossip/**/*.py"))
    reasons = [message.strip("`").replace("entry refused, ", "") for message in messages]
    assert [reason for reason in reasons if f'"{reason}' not in source] == []


def test_map_is_copied_with_expiry_times_and_counters() -> None:
    (program,) = re.findall(r"```python\n(.*?)```", RUNBOOK.read_text(), re.DOTALL)
    with RunningNode() as source, RunningNode() as target:
        for number in range(1500):
            assert source.put(f"many/{number}", b"%d" % number) == 201
        assert requests.put(f"{source.url}/map?k=brief&ttl=3600", b"\xff", timeout=5).status_code == 201
        assert requests.post(f"{source.url}/map?k=hits&add=5", timeout=5).text == "5\n"
        exec(program.replace("http://localhost:8001", source.url).replace("http://localhost:8002", target.url), {})
        assert target.stats()["entries"] == "1502"
        assert target.get("many/1499", "brief") == b"many/1499=1499\nbrief=\xff\n"
        expiries = [
            requests.head(f"{node.url}/map/brief", timeout=5).headers["Gossip-Expiry"] for node in (source, target)
        ]
        assert abs(int(expiries[0]) - int(expiries[1])) < 5e6
        assert requests.post(f"{target.url}/map?k=hits&add=1", timeout=5).text == "6\n"
