"""The runbook's index has log messages that the program writes. `test_kubectl.py` runs the runbook's commands."""

import re

from tests.packaging.docs.markdown import text_of
from tests.support.nodes import ROOT


def test_log_messages_of_the_index_exist() -> None:
    rows = re.findall(r"^\| \[.*\|(.*)\|$", text_of("runbook#what-the-doctor-finds"), re.MULTILINE)
    messages = re.findall("`(.*?)`", "".join(rows))
    assert len(messages) > 20
    source = "".join(path.read_text() for path in ROOT.glob("gossip/**/*.py"))
    reasons = [message.replace("entry refused, ", "") for message in messages]
    assert [reason for reason in reasons if f'"{reason}' not in source] == []
