"""The sentences about the keys that a full map refuses or evicts, for the log, the doctor and the status page.

Each function returns an empty string if no key was lost within an hour.
"""

from gossip.frontends.http.reports.store_warning import fixed_values_remedy
from gossip.parsing.prefix_names import describe_prefix
from gossip.store.retention.recent_keys import RecentKeys
from gossip.store.store import Store


def refusal_warning(store: Store) -> str:
    """Returns the warning for a map that refuses writes now."""
    keys, remedy = _describe(store.census.refused), fixed_values_remedy(store, "the values that fill it")
    return keys and f"the full map refuses writes (within an hour, about {keys}): {remedy}"


def refusal_note(store: Store) -> str:
    """Returns the note for a map whose refusals have ended."""
    keys = _describe(store.census.refused)
    return keys and f"within an hour, the map had no room for about {keys}: see docs/runbook.md#gossipcarwritesrefused"


def eviction_note(store: Store) -> str:
    """Returns the note about evictions. They are no warning, because only the operator knows what is a cache."""
    keys = _describe(store.census.evicted)
    sessions = "" if store.census.evicted_sessions else "; none of them counts as a session"
    return keys and (
        f"within an hour, the full map has evicted about {keys}{sessions}. Evicting a cache is normal; to keep other "
        "keys, raise MAX_STORE_BYTES on all nodes, or see docs/use/sessions-and-cache.md"
    )


def _describe(keys: RecentKeys) -> str:
    return ", ".join(f"{count:,} {describe_prefix(prefix)}" for prefix, count in keys.by_prefix())
