"""Backward compatibility: re-exports the result types and helpers of `results.py` under their earlier import names."""

from .results import *  # noqa: F403
from .results import encode_value as content  # noqa: F401
from .results import parse_entry as entry_of  # noqa: F401
from .results import value_to_json as told  # noqa: F401
