"""The *frame* of an export: its header and its end line. Each is one JSON object, and so could pass for a seed file."""

from collections.abc import Mapping

FORMAT, VERSION = "gossipcar-export", 1


def is_frame(fields: Mapping[str, object]) -> bool:
    """Returns whether a JSON object is the header or the end line of an export, in any letter case."""
    lower = {name.lower(): value for name, value in fields.items() if name.lower() in ("format", "end", "keys")}
    is_end_line = len(fields) == 2 and lower.get("end") is True and type(lower.get("keys")) is int
    return is_end_line or lower.get("format") == FORMAT
