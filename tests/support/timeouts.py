"""Overrides timeout constants of a node that runs in a subprocess.

To show that a node doesn't wait for a timeout, a test makes the timeout effectively infinite. The result then doesn't
depend on the machine's speed.
"""

ENDLESS = 3600.0
"""A timeout, in seconds, that is longer than any test runs."""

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

BOOTSTRAP_TIMEOUTS = [
    *(f"gossip.sync.bootstrap.verdicts.{name}_SECONDS" for name in ("ANSWER", "UNREACHABLE_TIMEOUT", "STALL_TIMEOUT")),
    "gossip.sync.bootstrap.joining.PEER_JOIN_SECONDS",
]
"""Dotted paths of the bootstrap timeouts, after which a new node stops waiting for its peers. Pass them to
`endless`."""


def endless(*paths: str) -> list[str]:
    """Returns `python_flags` for `RunningNode` that set each timeout in `paths` to ENDLESS.

    A path is the dotted name of a module constant, or of a field of a dataclass or named tuple, whose default is
    replaced.
    """
    return ["-c", _PROGRAM.format(paths=paths, seconds=ENDLESS)]
