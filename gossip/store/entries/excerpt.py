"""An excerpt: the fields of a collection that a series of commands names, which they read and change in its place.

A command searches and copies the whole collection, so a long series of them takes quadratic time. With an excerpt, the
collection is decoded once before the series, and encoded once after it. In between, each command gets a collection of
only its own fields.

Invariant: `whole` returns the same bytes as if each change had been made to the whole collection.
"""

from collections.abc import Iterable, Mapping, Set

from gossip.store.entries.collection import Fields
from gossip.store.entries.sorted_set import SortedSet, decode_score
from gossip.store.entries.value_types import SORTED_SET, ValueType


class Excerpt:
    """Some fields of one collection, and the changes to them."""

    def __init__(self, original: Fields, value_type: ValueType, names: Set[bytes]) -> None:
        """`names` are all fields that the commands will use, also missing ones. Raises DamagedCollection."""
        self._original = original
        self.value_type = value_type
        self._values = dict(original.find(names))
        """The current value of each named field that exists."""
        self._written: dict[bytes, bytes] = {}
        """The added and the replaced fields, in the order of their insertion."""
        self._removed: set[bytes] = set()
        """The fields that have lost their position, even if they were added again."""
        self._selected: dict[bytes, bytes] = {}
        self.changes: dict[bytes, bool] = {}
        """The commands' `MemberChanges`, if their keyspace logs members."""
        self.selection = Fields()
        """The collection of the current command's fields."""
        self.count = len(original)
        """Number of fields in the whole collection."""
        self.encoded_bytes = len(original.encoded)
        """Length of the whole collection's value."""

    @property
    def is_changed(self) -> bool:
        """Whether any command has changed a field, or has named one for the member log."""
        return bool(self._written or self._removed or self.changes)

    def select(self, names: Iterable[bytes]) -> None:
        """Sets `selection` for the next command, which uses these fields. Raises DamagedCollection."""
        self._selected = {name: self._values[name] for name in names if name in self._values}
        self.selection = self._updated(Fields(), self._selected)

    def replace_selection(self, changed: Fields) -> None:
        """Takes over the changes that the current command has made to `selection`."""
        values = dict(changed.items())
        for name in self._selected.keys() - values.keys():
            del self._values[name]
            self._written.pop(name, None)
            self._removed.add(name)
        for name, value in values.items():
            if value != self._selected.get(name):
                self._values[name] = self._written[name] = value
        self.count += len(changed) - len(self.selection)
        self.encoded_bytes += changed.size - self.selection.size
        self._selected, self.selection = values, changed

    def whole(self) -> Fields:
        """Returns the whole collection with all changes. Raises DamagedCollection."""
        return self._updated(self._original.without(self._removed), self._written)

    def _updated(self, fields: Fields, values: Mapping[bytes, bytes]) -> Fields:
        if not values:
            return fields
        if self.value_type is not SORTED_SET:
            return fields.updated(values)
        scores = {member: decode_score(score) for member, score in values.items()}
        return SortedSet(fields).updated(scores, existing=scores.keys() if fields else ())
