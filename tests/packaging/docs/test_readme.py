"""The code in the README works when it is pasted into an application."""

import re
import subprocess
import sys

from tests.packaging.docs.markdown import README
from tests.support.nodes import RunningNode
from tests.support.programs import program


def code(language: str, word: str) -> str:
    """Return the only example in this language that has this word."""
    blocks = re.findall(rf"^```{language}\n(.*?)^```", README.read_text(), re.DOTALL | re.MULTILINE)
    (example,) = [block for block in blocks if word in block]
    return str(example)


def printed(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout


def test_node_js_reads_a_value() -> None:
    with RunningNode() as node:
        node.put("greeting", b"hello")
        example = code("js", "fetch").replace("http://localhost", node.url)
        assert node.url in example
        assert printed(program("node"), "--input-type=module", "-e", f"{example}console.log(greeting)") == "hello\n"


def test_django_uses_the_map_as_its_cache() -> None:
    use = """
from django.conf import settings
settings.configure(CACHES=CACHES)
from django.core.cache import cache
cache.set("colour", "blue", 60)
print(cache.get("colour"))
"""
    with RunningNode("--redis-port=0") as node:
        example = code("python", "CACHES").replace("localhost:6379", f"127.0.0.1:{node.redis_port}")
        assert f":{node.redis_port}" in example
        assert printed(sys.executable, "-c", example + use) == "blue\n"
        assert node.stats()["entries"] == "1"
