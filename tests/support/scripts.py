"""The marker for the quick tests that run Lua scripts."""

import sys
from importlib.util import find_spec

import pytest

_REASON = (
    "unavoidable: scripts need lupa, which has no wheel for this Python; with a C compiler, run pip install lupa"
    if sys.version_info >= (3, 15)  # as in requirements.txt
    else "scripts need lupa: pip install lupa"
)

needs_lupa = pytest.mark.skipif(find_spec("lupa") is None, reason=_REASON)
