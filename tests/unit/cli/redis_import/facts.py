"""Made-up facts about a Redis server, and the lines of the verdict on them."""

from gossip.cli.redis_import.check.facts import Facts, Kind, StoredGroup
from gossip.cli.redis_import.check.verdict import judge
from gossip.config.settings import load_settings
from gossip.store.entries.value_types import STRING


def server(
    *, sessions=1000, lasting=0, cached=0, key_bytes=300, calls=(), policy="noeviction", role="master", **others
):
    """Returns the facts of a server. `sessions` keys have a TTL, `lasting` ones and the `cached` cache keys don't."""
    facts = Facts(
        **{
            "info": {"role": role, "uptime_in_seconds": "260000", "maxmemory_policy": policy},
            "calls": None if calls is None else {"get": 9, "set": 5, **dict(calls)},
            "notifications": "",
            "has_notified_channels": False,
            **others,
        }
    )
    for has_ttl, is_cache_key, keys in ((True, False, sessions), (False, False, lasting), (False, True, cached)):
        if keys:
            facts.stored[Kind(STRING, has_ttl, is_cache_key)] = StoredGroup(keys, keys * key_bytes)
    return facts


def about(subject, facts, **environ):
    findings = judge(facts, load_settings({}, environ)).findings
    return [f"{finding.level} {finding.text}" for finding in findings if finding.subject == subject]
