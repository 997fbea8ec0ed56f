"""Parsers for integers, durations and sizes in settings: `90`, `1m30s`, `64Mi`.

Each parser raises ValueError for invalid text.
"""

import re
from collections.abc import Mapping

_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
_BYTES = {"k": 10**3, "M": 10**6, "G": 10**9, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30}
"""Bytes per size suffix, as in Kubernetes. Other suffixes are rejected, because programs disagree about 64m and
64mb."""


def to_integer(text: str) -> int:
    """Parses a non-negative integer: plain digits, or scientific notation as Helm prints it (6.7108864e+07)."""
    if not (re.fullmatch(r"[0-9]+|[0-9](\.[0-9]+)?e\+[0-9]{2}", text) and float(text).is_integer()):
        raise ValueError(text)
    return int(float(text))


def to_seconds(text: str) -> float:
    """Parses a duration and returns it in seconds: a plain number of seconds, or a time such as 500ms or 1h30m."""
    if re.fullmatch(r"([0-9]+(\.[0-9]*)?|\.[0-9]+)(e\+[0-9]{2})?", text):
        return float(text)
    return round(_sum_terms(text, _SECONDS), 6)


def to_bytes(text: str) -> int:
    """Parses a size and returns it in bytes: a plain number of bytes, or a number with Ki, Mi, Gi, k, M or G."""
    number = text.removesuffix("B").rstrip()
    return int(_sum_terms(number, _BYTES)) if number[-1:].isalpha() else to_integer(number)


def format_size(size: int) -> str:
    """Formats a number of bytes for `to_bytes`, with the largest binary unit that divides it, such as `16Mi`."""
    return next((f"{size // _BYTES[unit]}{unit}" for unit in ("Gi", "Mi", "Ki") if size % _BYTES[unit] == 0), str(size))


def _sum_terms(text: str, units: Mapping[str, float]) -> float:
    """Returns the sum of the number-and-unit terms in `text`, each times its factor in `units`: 1m30s gives 90."""
    term = r"([0-9]+(?:\.[0-9]+)?)\s?([A-Za-z]+)\s?"
    # Validate the whole text with `fullmatch` first: `findall` alone backtracks for minutes on 100,000 digits without a
    # unit.
    terms = re.findall(term, text) if re.fullmatch(f"(?:{term})+", text) else []
    if not terms or not all(unit in units for _, unit in terms):
        raise ValueError(text)
    return sum(float(number) * units[unit] for number, unit in terms)
