"""A rollout of an application with open websockets. Each browser gets each message while it is connected."""

from pathlib import Path

import pytest

from tests.system.kubernetes.application import NAME, Application, Document, wait_until
from tests.system.kubernetes.chat import missed_messages

pytestmark = [pytest.mark.release, pytest.mark.alone]

CHAT = Path(__file__).with_name("chat.py").read_text()


def test_browsers_get_each_message_during_a_rollout(cluster_script: str) -> None:
    def chat(deployment: Document) -> None:
        container = deployment["spec"]["template"]["spec"]["containers"][0]
        container["command"] = ["python", "-c", CHAT]

    with Application("messages") as application:
        application.apply(change=chat)
        application.wait()
        command = ["--command", "--", "python", "-c", CHAT, "browsers"]
        application.run("run", "browsers", "--image=gossipcar:latest", "--image-pull-policy=IfNotPresent", *command)

        def messages() -> int:
            return application.run("logs", "browsers").count(f" {NAME}-")

        application.run("wait", "--for=condition=Ready", "pod/browsers")
        wait_until(lambda: messages() > 1000, 60, "messages in all browsers")
        application.run("rollout", "restart", f"deployment/{NAME}")
        application.wait()
        before = messages()
        wait_until(lambda: messages() > before + 1000, 60, "messages after the rollout")
        log = application.run("logs", "browsers")
        assert log.count(" closed") >= 3, "each browser has lost a pod"
        assert missed_messages(log) == []
