"""Backward compatibility: keeps `gossip.client.errors` importable. The exceptions are defined in `results.py`."""

from .results import *  # noqa: F403
