"""Lets a test pin the codes, figures and names in a message, and leave its wording free."""

import re


class Mentions:
    """Equals each `str` or `bytes` that has these parts, in this order."""

    def __init__(self, *parts):
        self._parts = parts

    def __eq__(self, text):
        if isinstance(text, bytes):
            text = text.decode(errors="replace")
        return isinstance(text, str) and bool(re.search(".*".join(map(re.escape, self._parts)), text, re.DOTALL))

    def __repr__(self):
        return f"Mentions{self._parts!r}"
