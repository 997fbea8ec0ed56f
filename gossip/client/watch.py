"""Backward compatibility: keeps `gossip.client.watch` importable. `Watch` is defined in `client.py`."""

from .background import *  # noqa: F403
from .client import *  # noqa: F403
from .results import *  # noqa: F403
