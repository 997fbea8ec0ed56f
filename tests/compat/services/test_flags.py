"""OpenFeature's providers for Go and Java, set up with the manual's lines, read another pod's flags."""

import pytest

from tests.compat.services.builds import build_go, build_java
from tests.compat.services.dialogue import dialogue
from tests.support.deployment import Deployment
from tests.support.nodes import wait_until

pytestmark = pytest.mark.cpu

FLAGS = {"dark-mode": "on", "limit": "5", "share": "0.5", "colour": "blue", "shop/theme": '{"colour": "red"}'}


@pytest.mark.parametrize("language", ["go", pytest.param("java", marks=pytest.mark.release)])
def test_provider_follows_the_flags(language: str, tmp_path) -> None:
    command = build_go(tmp_path, "flags") if language == "go" else [*build_java(tmp_path, "clients"), "Flags"]
    with Deployment() as deployment, dialogue(command, [deployment.nodes[0].client_port]) as ask:

        def await_flag(kind: str, name: str, expected: str) -> None:
            # The manual's timeout of a second can pass on a busy machine.
            wait_until(lambda: ask(kind, name) == expected, what=f"{expected} for {name}")

        for name, value in FLAGS.items():
            deployment.nodes[1].put(f"flags/{name}", value.encode())
        await_flag("boolean", "dark-mode", "true OK")
        await_flag("integer", "limit", "5 OK")
        await_flag("float", "share", "0.5 OK")
        await_flag("string", "colour", "blue OK")
        await_flag("object", "shop/theme", "map[colour:red] OK" if language == "go" else "{colour=red} OK")
        await_flag("string", "dark-mode", "default TYPE_MISMATCH")
        await_flag("boolean", "unknown", "false FLAG_NOT_FOUND")

        with deployment.killed(0):
            assert ask("boolean", "dark-mode") == "false GENERAL"
        deployment.nodes[2].put("flags/limit", b"6")
        await_flag("integer", "limit", "6 OK")
