"""Re-exports three functions of the API for modules that do not import them from their own modules yet."""

from gossip.api.json_input import parse_items
from gossip.api.negotiation import with_json_errors
from gossip.api.seeds import read_seeds

__all__ = ["parse_items", "read_seeds", "with_json_errors"]
