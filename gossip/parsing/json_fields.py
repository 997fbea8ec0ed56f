"""The rule for the names of JSON fields in input: a field counts in any letter case.

Many serializers write `TTL` or `Value`. The rule is for fields only: the keys of the map are case-sensitive.
"""

from collections.abc import Mapping
from typing import Any


class AmbiguousField(ValueError):
    """Two spellings of a field have different values. The message names both."""


class FieldNames:
    """The fields of one kind of JSON object, in their documented spelling."""

    def __init__(self, *names: str, exact_wins: bool = False) -> None:
        """With `exact_wins`, another spelling doesn't count beside the documented one, or if its value is 0, which
        serializers write for an unset number. This is for objects whose unknown fields are ignored, so that such a
        field is no error."""
        self.names = frozenset(names)
        self._by_lower_case = {name.lower(): name for name in names}
        self._exact_wins = exact_wins

    def respell(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the fields under their documented names. Raises AmbiguousField.

        Unknown fields, and the spellings that lose against the documented one, keep their names.
        """
        if fields.keys() <= self.names:
            return fields
        respelled: dict[str, Any] = {}
        spellings: dict[str, str] = {}
        for typed, value in fields.items():
            name = self._by_lower_case.get(typed.lower(), typed)
            if self._exact_wins and (name in fields or value == 0):
                name = typed
            earlier = spellings.setdefault(name, typed)
            if earlier != typed and fields[earlier] != value:
                raise AmbiguousField(f"the fields {earlier!a} and {typed!a} have different values; keep only {name!a}")
            respelled[name] = value
        return respelled
