"""Other timeouts for a node in its own process.

A test shows that a node doesn't wait for a timeout by making the timeout endless. The result then doesn't depend on the
machine's speed.
"""

ENDLESS = 3600.0
"""Seconds of a timeout that no test outlasts."""

_PROGRAM = """
import dataclasses, os, pkgutil, runpy, sys

del sys.argv[0]
sys.path[0] = os.path.dirname(sys.argv[0])
for path in {paths!r}:
    owner_path, _, name = path.rpartition(".")
    owner = pkgutil.resolve_name(owner_path)
    assert hasattr(owner, name), path
    if isinstance(owner, type):
        is_dataclass = dataclasses.is_dataclass(owner)
        names = [field.name for field in dataclasses.fields(owner)] if is_dataclass else owner._fields
        constructor = owner.__init__ if is_dataclass else owner.__new__
        defaults = list(constructor.__defaults__)
        defaults[names.index(name) - len(names)] = {seconds}
        constructor.__defaults__ = tuple(defaults)
    else:
        setattr(owner, name, {seconds})
runpy.run_path(sys.argv[0], run_name="__main__")
"""

FIRST_SYNC_TIMEOUTS = [f"gossip.sync.bootstrap.{name}_SECONDS" for name in ("ANSWER", "SILENT", "PATIENCE", "JOIN")]
"""The timeouts after which a new node stops waiting for its peers."""


def endless(*paths: str) -> list[str]:
    """Returns `python_flags` for `RunningNode` that make these constants, or defaults of fields, `ENDLESS`."""
    return ["-c", _PROGRAM.format(paths=paths, seconds=ENDLESS)]
