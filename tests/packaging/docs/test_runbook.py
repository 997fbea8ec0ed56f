"""The runbook names log messages that the program writes. `test_kubectl.py` runs its commands."""

import re

from tests.packaging.docs.markdown import RUNBOOK
from tests.support.nodes import ROOT


def test_log_messages_exist() -> None:
    section = RUNBOOK.read_text().partition("## Log messages\n")[2].partition("\n## ")[0]
    messages = [message for row in re.findall(r"^\| (`.*?) \|", section, re.MULTILINE) for message in row.split(", `")]
    assert len(messages) > 20
    source = "".join(path.read_text() for path in ROOT.glob("gossip/**/*.py"))
    reasons = [message.strip("`").replace("entry refused, ", "") for message in messages]
    assert [reason for reason in reasons if f'"{reason}' not in source] == []
