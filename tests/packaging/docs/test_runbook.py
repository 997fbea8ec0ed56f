"""The runbook's index has each alert, and log messages that the program writes. `test_kubectl.py` runs its commands."""

import re

import yaml

from tests.packaging.docs.markdown import RUNBOOK
from tests.support.nodes import ROOT

INDEX = [row.split("|")[1:-1] for row in re.findall(r"^\| \[.*\|.*\|.*\|$", RUNBOOK.read_text(), re.MULTILINE)]


def test_log_messages_of_the_index_exist() -> None:
    messages = [message for *_, log in INDEX for message in re.findall("`(.*?)`", log)]
    assert len(messages) > 20
    source = "".join(path.read_text() for path in ROOT.glob("gossip/**/*.py"))
    reasons = [message.replace("entry refused, ", "") for message in messages]
    assert [reason for reason in reasons if f'"{reason}' not in source] == []


def test_index_has_each_alert() -> None:
    groups = yaml.safe_load((ROOT / "deploy" / "alerts.yaml").read_text())["groups"]
    listed = re.findall(r"Gossipcar\w+", "".join(alerts for _, alerts, *_ in INDEX))
    assert sorted(listed) == sorted(rule["alert"] for group in groups for rule in group["rules"])
