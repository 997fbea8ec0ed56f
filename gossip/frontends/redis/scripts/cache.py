"""The script cache: the scripts that clients have sent to this node, by their SHA-1. It is not replicated.

A node that lacks a script answers NOSCRIPT, as Redis does after a restart, and client libraries then send the script.
"""

import hashlib
import re
import threading
from collections import OrderedDict
from typing import NamedTuple

MAX_CACHED_SCRIPTS, MAX_CACHED_BYTES = 1_000, 4 * 2**20
"""The most scripts, and bytes of source, in the cache. Beyond that, the least recently used scripts are evicted."""

_SHEBANG = re.compile(rb"#!lua(?: +flags=([a-z,-]*))? *(?=\r?\n)")


class Script(NamedTuple):
    """A Lua script of a client."""

    sha: bytes
    """The SHA-1 of the script's whole text, in lower-case hex."""
    source: bytes
    """The script without its shebang, a first line such as `#!lua flags=no-writes`."""
    is_read_only: bool


def parse_script(text: bytes) -> Script:
    """Returns the script whose text a client has sent."""
    shebang = _SHEBANG.match(text)
    flags = (shebang[1] or b"").split(b",") if shebang else []
    return Script(sha1hex(text), text[shebang.end() :] if shebang else text, is_read_only=b"no-writes" in flags)


def sha1hex(text: bytes) -> bytes:
    """Returns the SHA-1 of a text, in lower-case hex."""
    return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()


class ScriptCache:
    """An LRU cache of scripts that compile. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._scripts: OrderedDict[bytes, Script] = OrderedDict()
        self._bytes = 0

    def get(self, sha: bytes) -> Script | None:
        """Returns the script with this SHA-1, in upper or lower case, and delays its eviction."""
        with self._lock:
            if script := self._scripts.get(sha.lower()):
                self._scripts.move_to_end(script.sha)
            return script

    def add(self, script: Script) -> None:
        """Adds a script, and evicts others if the cache is full."""
        with self._lock:
            if self._scripts.setdefault(script.sha, script) is script:
                self._bytes += len(script.source)
            while len(self._scripts) > MAX_CACHED_SCRIPTS or self._bytes > MAX_CACHED_BYTES:
                self._bytes -= len(self._scripts.popitem(last=False)[1].source)

    def clear(self) -> None:
        """Removes all scripts."""
        with self._lock:
            self._scripts.clear()
            self._bytes = 0
