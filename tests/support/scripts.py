"""The marker for the quick tests that run Lua scripts."""

from importlib.util import find_spec

import pytest

needs_lupa = pytest.mark.skipif(find_spec("lupa") is None, reason="scripts need lupa: pip install lupa")
