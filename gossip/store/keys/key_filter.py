"""Which keys a listing is about."""

from collections.abc import Callable, Iterable
from typing import NamedTuple


class KeyFilter(NamedTuple):
    """Selects the keys of a listing. With a prefix, the listing costs by the number of keys that have the prefix."""

    prefix: bytes = b""
    """The bytes with which each selected key begins."""
    accepts: Callable[[bytes], object] | None = None
    """A further test for the keys that have the prefix; None accepts all of them."""

    def select(self, keys: Iterable[bytes]) -> list[bytes]:
        """Returns the keys that pass this filter, in the order given."""
        if prefix := self.prefix:
            keys = [key for key in keys if key.startswith(prefix)]
        return [*filter(self.accepts, keys)]


ALL_KEYS = KeyFilter()
