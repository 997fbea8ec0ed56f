"""The script cache: the scripts that clients have sent to this node, by their SHA-1. It is not replicated.

A node that lacks a script answers NOSCRIPT, as Redis does after a restart, and client libraries then send the script.
"""

import hashlib
import re
import threading
from collections import OrderedDict
from typing import NamedTuple

MAX_CACHED_SCRIPTS, MAX_CACHED_BYTES = 1_000, 4 * 2**20
"""The most scripts, and bytes of source, that the cache keeps from SCRIPT LOAD; it keeps as many again from EVAL.
Beyond that, the least recently used scripts of that kind are evicted."""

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


class _LruScripts:
    """Scripts by SHA-1, within the limits of the cache."""

    def __init__(self) -> None:
        self._scripts: OrderedDict[bytes, Script] = OrderedDict()
        self._bytes = 0

    def get(self, sha: bytes) -> Script | None:
        if script := self._scripts.get(sha):
            self._scripts.move_to_end(sha)
        return script

    def add(self, script: Script) -> None:
        if self._scripts.setdefault(script.sha, script) is script:
            self._bytes += len(script.source)
        while len(self._scripts) > MAX_CACHED_SCRIPTS or self._bytes > MAX_CACHED_BYTES:
            self._bytes -= len(self._scripts.popitem(last=False)[1].source)


class ScriptCache:
    """An LRU cache of scripts that compile. Thread-safe.

    The scripts of EVAL never evict those of SCRIPT LOAD, because some clients load theirs only once per connection.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._explicit, self._from_eval = _LruScripts(), _LruScripts()

    def get(self, sha: bytes) -> Script | None:
        """Returns the script with this SHA-1, in upper or lower case, and delays its eviction."""
        sha = sha.lower()
        with self._lock:
            return self._explicit.get(sha) or self._from_eval.get(sha)

    def add(self, script: Script, is_explicit: bool) -> None:
        """Adds a script of SCRIPT LOAD (`is_explicit`) or of EVAL. Evicts others of its kind if they are too many."""
        with self._lock:
            (self._explicit if is_explicit else self._from_eval).add(script)

    def clear(self) -> None:
        """Removes all scripts."""
        with self._lock:
            self._explicit, self._from_eval = _LruScripts(), _LruScripts()
