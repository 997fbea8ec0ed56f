"""Names the keys of some prefixes (`gossip.store.keys.prefixes`) in a message of the node or of a command."""

from collections.abc import Iterable

_MAX_DESCRIBED = 3


def describe_prefixes(prefixes: Iterable[str | None]) -> str:
    """Returns words such as `keys under 'page:' and keys without a prefix`. None stands for other prefixes."""
    distinct = [*dict.fromkeys(prefixes)]
    parts = [describe_prefix(prefix) for prefix in distinct[:_MAX_DESCRIBED] if prefix is not None]
    return " and ".join(parts + [describe_prefix(None)] * (len(parts) < len(distinct)))


def describe_prefix(prefix: str | None) -> str:
    """Returns the words for the keys of a prefix. None stands for other prefixes."""
    if prefix is None:
        return "other keys"
    return f"keys under {prefix!r}" if prefix else "keys without a prefix"
