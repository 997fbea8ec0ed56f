"""Judges the facts about a Redis server against a node's settings.

Invariants:

- Unknown is not fine: what the server did not tell is a finding, if it could change the verdict.
- The advice works: with the advised settings, each finding that named one of them is no longer wrong.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import pairwise
from typing import NamedTuple

from gossip.cli import DONE, FAILED, NEGATIVE
from gossip.cli.doctor import OK, WRONG, Finding, ok, warning, wrong
from gossip.cli.progress import count
from gossip.cli.redis_import.check import commands
from gossip.cli.redis_import.check.cache import are_many
from gossip.cli.redis_import.check.facts import LARGEST_VALUE_BYTES, MANY_MEMBERS, Facts, KeyGroup, Kind
from gossip.cli.redis_import.check.outlook import Outlook, predict
from gossip.cli.redis_import.keys import Obstacle
from gossip.config.settings import Settings
from gossip.frontends.redis.command_table import RUNS_SCRIPT
from gossip.keyspace.policy import ALLKEYS_LRU, CACHED, POLICIES, PROTECTED, EvictionPolicy
from gossip.observability.near_limit import WARN_FROM
from gossip.parsing.prefix_names import describe_prefixes
from gossip.parsing.units import format_size
from gossip.store.entries.attributes import flags_of
from gossip.store.entries.value_types import SORTED_SET
from gossip.store.retention.capacity import CACHE_OVERHEAD, ENTRY_OVERHEAD
from gossip.store.retention.sparing import session_allowance, spares_sessions
from gossip.store.table import StoreLimits

UNKNOWN = "unknown"
"""The level of a finding about something that the server did not tell."""
unknown = partial(Finding, UNKNOWN)

_MIB, _GIB = 2**20, 2**30
_ADVISED_FILL = 2 / 3
"""Fraction of an advised limit that today's data takes at most, which leaves room to grow before the first warning."""
_SMALL_SHARE = 0.1
"""Up to this fraction of all keys and bytes, the keys without a TTL don't look like a cache."""
_MILLICORES_BY_RATE = ((0, 6), (10, 18), (100, 87), (500, 325), (1_700, 416))
"""(writes per second of all pods, CPU of each of three pods), on the machine of docs/operate/sizing.md#cpu."""
_MAX_MEASURED_RATE = _MILLICORES_BY_RATE[-1][0]
_MAX_MILLICORES = 1_000
"""A node uses at most one core."""
_REQUESTED_MILLICORES = 50
_BURST_SECONDS = 60
"""Writes that the nodes can do within this time may have been a bulk load, whatever their rate."""
_SHOWN = 4
"""The most commands or databases that one finding names."""
_TYPE_NAMES = {"list": "lists", "stream": "streams"}
_REMEDIES = {
    Obstacle.DATABASE: "give the application a lower one",
    Obstacle.BINARY_NAME: "make the client write its keys as text, as Spring's StringRedisSerializer does",
    Obstacle.FIELD_TTLS: "use one key for each field, or keep them on Redis",
}
"""The advice for keys that can't be imported, by the reason. For other reasons, the advice is to rename the keys."""


class CheckResult(NamedTuple):
    """The result of a check: its findings, its last line, and its exit status."""

    findings: list[Finding]
    summary: str
    status: int


class _Advice(NamedTuple):
    """A finding, and the value of a setting that resolves it, such as `MAX_VALUE_BYTES=2Mi`."""

    finding: Finding
    setting: str = ""
    condition: str = ""
    """What must be true for the workload to fit, and only the user knows."""


def judge(facts: Facts, settings: Settings) -> CheckResult:
    """Returns whether the surveyed workload fits nodes with these settings, and what to do if it doesn't."""
    value_bytes = _advised_value_bytes(facts) if facts.over_limit else settings.max_value_bytes
    eviction = [*_check_eviction(facts, settings)]
    configured = PROTECTED if settings.cache_prefixes else POLICIES[settings.eviction_policy]
    policy = ALLKEYS_LRU if any(each.setting for each in eviction) else configured
    totals = [*_check_size(facts, settings, policy, value_bytes), *eviction]
    if facts.unread or Obstacle.FORBIDDEN in facts.obstacles:
        # A part of the keys can show a problem, but not that there is none.
        totals = [each for each in totals if each.finding.level != OK]
    advice = [
        *map(_Advice, [_describe_settings(settings), *(warning("source", text) for text in facts.warnings)]),
        *map(_Advice, [*_check_commands(facts), *_check_write_rate(facts), *_check_notifications(facts)]),
        *map(_Advice, _check_sorted_sets(facts)),
        *_check_scripts(facts, settings),
        *map(_Advice, _check_keys(facts)),
        *_check_values(facts, settings),
        *totals,
        *map(_Advice, facts.names.check(spares_sessions(policy.name, bool(settings.cache_prefixes)))),
    ]
    return CheckResult([each.finding for each in advice], *_conclude(advice))


def _conclude(advice: Sequence[_Advice]) -> tuple[str, int]:
    """Returns the last line of the report, and the exit status."""

    def subjects(level: str) -> str:
        unresolved = (each.finding for each in advice if not each.setting)
        return ", ".join({each.subject: None for each in unresolved if each.level == level})

    needed = " ".join(each.setting for each in advice if each.setting)
    open_points = subjects(UNKNOWN)
    if obstacles := subjects(WRONG):
        rest = f"; the rest needs {needed}" if needed else ""
        return f"does not fit, because of: {obstacles}{rest}", NEGATIVE
    if needed:
        outlook = f"it needs {needed}, and unknown are: {open_points}" if open_points else f"it fits with {needed}"
        return f"does not fit with these settings; {outlook}", NEGATIVE
    if open_points:
        return f"unknown whether it fits, because of: {open_points}", FAILED
    if conditions := " and ".join(each.condition for each in advice if each.condition):
        return f"fits with these settings only if {conditions}", DONE
    return "fits with these settings", DONE


def _describe_settings(settings: Settings) -> Finding:
    values = {
        "max_store_bytes": format_size(settings.max_store_bytes),
        "max_value_bytes": format_size(settings.max_value_bytes),
    }
    if settings.cache_prefixes:
        values["cache_prefixes"] = ",".join(settings.cache_prefixes)
    else:
        values["eviction_policy"] = settings.eviction_policy
    shown = (
        f"{name.upper()}={text}{'' if name in settings.explicit else ' (default)'}" for name, text in values.items()
    )
    return ok("settings", ", ".join(shown))


# Commands


def _check_commands(facts: Facts) -> Iterator[Finding]:
    if facts.calls is None:
        remedy = "check as a user who may run INFO, or try the application on a node and run doctor"
        yield unknown("commands", f"the server doesn't tell INFO commandstats: {remedy}")
        return
    period = "since Redis started" + _ago(facts.info.get("uptime_in_seconds", "")) + " or CONFIG RESETSTAT"
    refused: defaultdict[tuple[str, bool], list[str]] = defaultdict(list)
    for name in sorted(facts.calls, key=facts.calls.__getitem__, reverse=True):
        if reason := commands.refusal(name):
            refused[reason, commands.may_fall_back(name)].append(
                f"{name.upper().replace('|', ' ')} ({count(facts.calls[name], 'call')})"
            )
    # The statistics are those of the whole server, so a refused command may belong to a database that stays on Redis.
    # A queue's database is empty most of the time, so SELECT counts as a sign of it, too.
    has_others = facts.other_databases != [] or (facts.database is not None and "select" in facts.calls)
    may_be_of_others = has_others and not facts.refused_types
    for (reason, may_fall_back), names in refused.items():
        fallback = "; a library may fall back on older commands, so try it on a node" if may_fall_back else ""
        yield (unknown if may_be_of_others or may_fall_back else wrong)(
            "commands", f"{_some(names)}: {reason}{fallback}"
        )
    if refused and may_be_of_others:
        remedy = f"if they are those of a queue in another database than {facts.database}, ignore them"
        yield unknown("commands", f"Redis counts the commands of all its databases together: {remedy}")
    elif refused:
        if not facts.refused_types:
            remedy = "if the application no longer sends these, reset the counts and check again later"
            yield warning("commands", f"the calls are those {period}: {remedy}")
    elif facts.info.get("role", "master") != "master":
        yield unknown(
            "commands", "this is a replica, which doesn't see all of the clients' commands: check the primary"
        )
    elif facts.info.get("blocked_clients", "0") != "0" and "wait" not in facts.calls:
        # From 7.2 on, Redis counts a blocking command only when it ends.
        yield unknown("commands", "a client is blocked, as a queue's worker is by BLPOP: see CLIENT LIST for which")
    elif not any(map(commands.writes, facts.calls)) and not _is_only_for_messages(facts):
        yield unknown("commands", f"no client has written {period}: check again when the application has run")
    else:
        yield ok("commands", f"none that Gossipcar lacks {period}; options are not counted")


def _check_write_rate(facts: Facts) -> Iterator[Finding]:
    writes = sum(calls for name, calls in (facts.calls or {}).items() if commands.is_replicated(name))
    uptime = facts.info.get("uptime_in_seconds", "")
    if not writes:
        return
    if not uptime.isdecimal():
        yield unknown(
            "writes", "the server doesn't tell its uptime: compare their rate with docs/operate/sizing.md#cpu"
        )
        return
    rate = writes / max(1, int(uptime))
    average = f"{f'{rate:,.0f}' if rate >= 1 else 'under 1'} per second, on average since Redis started{_ago(uptime)}"
    millicores = _millicores_at(rate)
    need = f"{average}: each pod would need about {millicores}m of CPU"
    may_be_bulk_load = writes <= _MAX_MEASURED_RATE * _BURST_SECONDS
    if millicores > _MAX_MILLICORES:
        problem = f"{average}: each pod would need {millicores / 1_000:,.1f} cores, but a node uses one"
        level = warning if may_be_bulk_load else wrong
        yield level("writes", f"{problem}. Keep them on Redis; if they were a bulk load, check later")
    elif rate > _MAX_MEASURED_RATE:
        problem = f"{need}, but we have measured only up to {_MAX_MEASURED_RATE:,} per second"
        level = warning if may_be_bulk_load else unknown
        yield level("writes", f"{problem}. Try this load on nodes before you move")
    elif millicores > _REQUESTED_MILLICORES:
        yield warning("writes", f"{need}; raise the sidecar's CPU request to that, and more for peaks")
    else:
        yield ok("writes", f"{need}, and more at peaks")


def _millicores_at(rate: float) -> int:
    """Returns each pod's CPU at this many writes per second: interpolated, and proportional above the measurements."""
    for (low, low_cpu), (high, high_cpu) in pairwise(_MILLICORES_BY_RATE):
        if rate <= high:
            return math.ceil(low_cpu + (high_cpu - low_cpu) * (rate - low) / (high - low))
    return math.ceil(_MILLICORES_BY_RATE[-1][1] * rate / _MAX_MEASURED_RATE)


def _is_only_for_messages(facts: Facts) -> bool:
    """Returns whether clients use pub/sub and no keys, so that an empty server is the whole workload."""
    calls = facts.calls or {}
    may_have_sentinel = facts.info.get("connected_slaves", "0") != "0"  # which publishes, too
    return "publish" in calls and not (facts.keys or may_have_sentinel or any(map(commands.writes, calls)))


def _check_notifications(facts: Facts) -> Iterator[Finding]:
    calls, subject = facts.calls or {}, "notifications"
    uses_patterns = "psubscribe" in calls or facts.info.get("pubsub_patterns", "0") != "0"
    may_listen = uses_patterns or (facts.has_notified_channels is None and "subscribe" in calls)
    # Without K or E, Redis publishes no notification, whichever classes of events are chosen.
    is_on = None if facts.notifications is None else bool({"K", "E"} & {*facts.notifications})
    remedy = "Gossipcar sends none, so keep a client that needs them on Redis"
    if (is_on is not False and facts.has_notified_channels) or (is_on and may_listen):
        yield wrong(subject, f"keyspace notifications are on, and clients subscribe: {remedy}")
    elif is_on:
        yield warning(subject, f"keyspace notifications are on, though no client is subscribed now: {remedy}")
    elif is_on is None and may_listen:
        yield unknown(subject, f"clients subscribe, and CONFIG GET doesn't tell if to keyspace notifications: {remedy}")


def _check_sorted_sets(facts: Facts) -> Iterator[Finding]:
    """Warns of a queue that only polls a sorted set. Its commands are a rate limiter's, so this is no verdict."""
    if "zadd" in (facts.calls or ()) or any(kind.value_type is SORTED_SET for kind in facts.stored):
        risk = "if one is a queue, as with arq, its jobs can be lost when pods fail or stop"
        yield warning("queues", f"clients use sorted sets; {risk}: keep a queue on Redis")


def _check_scripts(facts: Facts, settings: Settings) -> Iterator[_Advice]:
    if not RUNS_SCRIPT & {*(facts.calls or ())}:
        return
    if ban := settings.scripts_ban:
        yield _Advice(wrong("scripts", f"clients run Lua scripts, but {ban}"), "REDIS_SCRIPTS=on")
    elif settings.scripts_refusal:  # this Python need not be the one that will run the nodes
        yield _Advice(
            warning("scripts", "clients run Lua scripts: the image has lupa for them, but this Python hasn't")
        )
    else:
        yield _Advice(ok("scripts", "Gossipcar runs Lua scripts, but without the library cmsgpack"))


# Keys and values


def _check_keys(facts: Facts) -> Iterator[Finding]:
    for type_name, group in sorted(facts.refused_types.items()):
        kind = _TYPE_NAMES.get(type_name, f"type {type_name}")
        remedy = "keep this queue on Redis" if type_name in ("list", "stream") else "keep this data on Redis"
        yield wrong("types", f"Gossipcar has no {kind}, but Redis has {_examples(group)}: {remedy}")
    for obstacle, group in facts.obstacles.items():
        if obstacle is Obstacle.FORBIDDEN:
            yield unknown("keys", f"this user may not read {_examples(group)}: check as one who may read all keys")
        elif obstacle is Obstacle.TOO_LARGE:
            limit = f"{_size(LARGEST_VALUE_BYTES)}, the most that MAX_VALUE_BYTES allows"
            yield wrong("values", f"over {limit}: {_examples(group)}; split such values, or keep them on Redis")
        elif obstacle is not Obstacle.CHANGED:
            yield wrong("keys", f"{_examples(group)}: {obstacle.value}; {_REMEDIES.get(obstacle, 'use other names')}")
    if (crowded := facts.crowded).keys:
        largest = f"the largest is {crowded.example} with {crowded.example_bytes:,}"
        remedy = "each change copies all of them in each pod, so split those that change often"
        yield warning("members", f"over {MANY_MEMBERS:,} in {count(crowded.keys, 'key')}; {largest}: {remedy}")
    if facts.unread:
        yield unknown("keys", facts.unread)
    elif not facts.keys and not _is_only_for_messages(facts):
        where = "the server" if facts.database is None else f"database {facts.database}"
        yield unknown("keys", f"{where} is empty: check a Redis that has the application's data")
    if facts.other_databases:
        others = _some([*map(str, facts.other_databases)])
        yield warning("databases", f"only {facts.database} was read; to check {others} too, leave it out of the URL")


def _check_values(facts: Facts, settings: Settings) -> Iterator[_Advice]:
    near = facts.near_limit
    if not near.keys:
        return
    largest = f"the largest is {near.example} with {near.example_bytes:,} bytes"
    advised = _advised_value_bytes(facts)
    setting = f"MAX_VALUE_BYTES={format_size(advised)}"
    remedy = f"split it, or set {setting}" if advised > settings.max_value_bytes else "split it"
    if (extra := _memory_for_values(advised) - _memory_for_values(settings.max_value_bytes)) > 0:
        remedy += f", which needs {format_size(extra)} more as the sidecar's memory limit"
    if facts.over_limit:
        yield _Advice(wrong("values", f"{facts.over_limit:,} over the limit; {largest}: {remedy}"), setting)
    else:
        yield _Advice(warning("values", f"{near.keys:,} near the limit; {largest}: {remedy}"))


def _advised_value_bytes(facts: Facts) -> int:
    """Returns the MAX_VALUE_BYTES for the largest value: a power of two, from 1 MiB on."""
    wanted = max(_MIB, math.ceil(facts.near_limit.example_bytes / _ADVISED_FILL))
    return min(LARGEST_VALUE_BYTES, 1 << (wanted - 1).bit_length())


class _Load(NamedTuple):
    """The room that some keys take in the map."""

    keys: int
    size: int
    """The bytes that count against MAX_STORE_BYTES: of names, values and attributes."""
    memory_bytes: int

    def share(self, store_bytes: int) -> float:
        """Returns the fraction of a map with this MAX_STORE_BYTES that the keys take, by bytes or entries."""
        return max(self.size / store_bytes, self.keys / StoreLimits(store_bytes).entries)

    def fill(self, store_bytes: int) -> float:
        """Returns what `Capacity.fill` will be at a node with this MAX_STORE_BYTES."""
        return max(self.share(store_bytes), self.memory_bytes / StoreLimits(store_bytes).memory_bytes)

    def describe(self, store_bytes: int) -> str:
        fill = self.fill(store_bytes)
        by_number = ", by their number" if fill > self.size / store_bytes and fill >= WARN_FROM else ""
        return f"{_size(self.size)} in {count(self.keys, 'key')}, {fill:.0%} of the map{by_number}"


def _load_of(facts: Facts, policy: EvictionPolicy, kinds: Iterable[Kind], kept: Container[Kind] = ()) -> _Load:
    """Returns the room that some kinds will take. `policy` is that of the keys outside CACHE_PREFIXES."""
    keys = size = evictable = 0
    for kind in kinds:
        group, marks = facts.stored[kind], CACHED if kind.is_cache_key else PROTECTED if kind in kept else policy
        attributes = marks.make_attributes(int(kind.has_ttl), kind.value_type)
        keys += group.keys
        size += group.total_bytes + group.keys * len(attributes)
        evictable += 0 if flags_of(attributes) is None else group.keys
    return _Load(keys, size, size + ENTRY_OVERHEAD * keys + CACHE_OVERHEAD * evictable)


def _check_size(facts: Facts, settings: Settings, policy: EvictionPolicy, value_bytes: int) -> Iterator[_Advice]:
    """Judges the total size. `policy` and `value_bytes` are the settings that the nodes will need.

    Cache keys need not fit, because the user has said that they can be computed again. Nor need the large kinds that a
    full map evicts in order to spare the sessions, if the user knows that they are a cache.
    """
    stored, store_bytes = facts.stored, settings.max_store_bytes
    is_default = spares_sessions(policy.name, bool(settings.cache_prefixes))
    loads = {kind: _load_of(facts, policy, [kind]) for kind in stored}

    @cache
    def outlook_at(size: int) -> Outlook:
        return predict(stored, {kind: load.share(size) for kind, load in loads.items()}) if is_default else Outlook()

    outlook = outlook_at(store_bytes)
    total = _load_of(facts, policy, stored, outlook.kept)
    if not total.keys:
        return
    needed = _load_of(facts, policy, (kind for kind in stored if not kind.is_cache_key), outlook.kept)
    sessions = _load_of(facts, policy, (kind for kind in stored if kind.is_session and kind.has_ttl))
    lasting = _load_of(facts, policy, (kind for kind in stored if not kind.has_ttl))
    kept = _load_of(facts, policy, outlook.kept)
    # A few keys with a session's name don't show that the application's sessions are among them.
    are_spared = is_default and are_many(sessions.keys, sessions.size)
    are_beside_cache = are_spared and facts.names.may_have_cache
    usage = total.describe(store_bytes)
    if settings.cache_prefixes:
        usage += f"; outside CACHE_PREFIXES, {needed.describe(store_bytes)}"
    elif are_beside_cache:
        allowance = session_allowance(lasting.share(store_bytes))
        usage += f"; sessions take {sessions.share(store_bytes):.0%}, and are spared below {allowance:.0%}"
    if outlook.fixed_room_fill >= WARN_FROM:
        usage += f"; keys without a TTL take {outlook.fixed_room_fill:.0%} of their room, and are refused from 100%"

    def session_fill(size: int) -> float:
        """Returns the fraction of their allowance that sessions take in a map of this size; infinite without one."""
        allowance = session_allowance(lasting.share(size)) if are_spared else 0
        return sessions.share(size) / allowance if allowance else math.inf

    def needed_fill(size: int) -> float:
        """Returns how full a map of this size is, where 1 means that it loses or refuses keys that have to fit."""
        return max(min(needed.fill(size), session_fill(size)), outlook_at(size).fixed_room_fill)

    def room_for(fill: Callable[[int], float]) -> tuple[str, str]:
        """Returns the MAX_STORE_BYTES at which `fill` leaves room to grow, as a setting and as a remedy."""
        advised = StoreLimits().store_bytes
        while fill(advised) > _ADVISED_FILL:
            advised += 32 * _MIB if advised < _GIB else _GIB
        setting = f"MAX_STORE_BYTES={format_size(advised)}"
        entry_bytes = min(each.size // each.keys for each in (needed, total) if each.keys)
        remedy = f"set {setting}, and the sidecar's {_pod_memory(advised, value_bytes, entry_bytes)}"
        if advised > _GIB:
            remedy = f"each pod would hold all of it, so keep the bulk on Redis; or {remedy}"
        return setting, remedy

    setting, remedy = room_for(needed_fill)
    exposed = describe_prefixes(outlook.exposed)
    # A node doesn't start if MAX_VALUE_BYTES is set to more than MAX_STORE_BYTES.
    is_too_small = outlook.fixed_room_fill >= 1 or (facts.over_limit and value_bytes > store_bytes)
    may_be_cache_that_overflows = exposed and not are_spared and are_many(kept.keys, kept.size)
    if is_too_small or (needed_fill(store_bytes) >= 1 and not may_be_cache_that_overflows):
        yield _Advice(wrong("size", f"{usage}: {remedy}"), setting)
    elif needed_fill(store_bytes) >= 1:
        yield _Advice(unknown("size", f"{usage}: are the {exposed} a cache? Then go on. Otherwise, {remedy}"))
    elif needed_fill(store_bytes) >= WARN_FROM:
        yield _Advice(warning("size", f"{usage}: for room to grow, {remedy}"))
    elif total.fill(store_bytes) >= 1:
        _, remedy = room_for(total.fill)
        yield _Advice(warning("size", f"{usage}: a part of the cache is evicted. To avoid that, {remedy}"))
    elif are_beside_cache and session_fill(store_bytes) >= WARN_FROM:
        _, remedy = room_for(session_fill)
        yield _Advice(warning("size", f"{usage}: so that a growing cache evicts none, {remedy}"))
    else:
        yield _Advice(ok("size", usage))
    yield from _check_large_kinds(outlook, overflows=total.fill(store_bytes) >= 1)


def _check_large_kinds(outlook: Outlook, overflows: bool) -> Iterator[_Advice]:
    """Names the keys that a full map evicts. If other keys may displace them, the verdict asks that they be a cache."""
    if not outlook.exposed:
        return
    exposed = describe_prefixes(outlook.exposed)
    rule = f"a full map may evict the {exposed}, because their kind is too large to keep"
    if overflows or len(outlook.exposed) + len(outlook.large_fixed) > 1:
        remedy = "if sessions are among them, begin their keys with 'session:', or list the cache in CACHE_PREFIXES"
        yield _Advice(warning("eviction", f"{rule}: {remedy}"), condition=f"the {exposed} are a cache")
    else:
        yield _Advice(ok("eviction", rule))


def _pod_memory(store_bytes: int, value_bytes: int, entry_bytes: int) -> str:
    """Returns the sidecar's memory request and limit, by the rules of docs/operate/sizing.md."""
    extra = store_bytes if entry_bytes < 100 else 0
    limit = 6 * store_bytes + extra + 64 * _MIB + _memory_for_values(value_bytes)
    return f"memory request to {format_size(3 * store_bytes + extra)} and limit to {format_size(limit)}"


def _memory_for_values(value_bytes: int) -> int:
    """Returns the bytes that docs/operate/sizing.md adds to the sidecar's memory limit for this MAX_VALUE_BYTES."""
    return 128 * _MIB if value_bytes > 8 * _MIB else 0  # a value's JSON takes up to ten times its size


def _check_eviction(facts: Facts, settings: Settings) -> Iterator[_Advice]:
    groups = facts.stored.values()
    if not groups:
        return
    lasting = [group for kind, group in facts.stored.items() if not (kind.has_ttl or kind.is_cache_key)]
    outside = " outside CACHE_PREFIXES" if settings.cache_prefixes else ""
    keys, size = sum(group.keys for group in lasting), sum(group.total_bytes for group in lasting)
    if not keys:
        yield _Advice(ok("TTLs", f"all keys{outside} have one"))
        return
    all_keys, all_bytes = sum(group.keys for group in groups), sum(group.total_bytes for group in groups)
    theirs, has_aof = facts.info.get("maxmemory_policy", ""), facts.info.get("aof_enabled") == "1"
    shares = f"{keys / all_keys:.0%} of the keys, {size / all_bytes:.0%} of the bytes"
    redis_has = " and ".join(filter(None, (theirs, "an append-only file" if has_aof else "")))
    found = f"none on {count(keys, 'key')}{outside} ({shares})" + (f", and Redis has {redis_has}" if redis_has else "")
    is_many = are_many(keys, size)
    is_large_share = max(keys / all_keys, size / all_bytes) > _SMALL_SHARE
    # An `allkeys-` policy shows that the keys may be lost. Beside an append-only file, it may be a provider's default.
    is_disposable = theirs.startswith("allkeys-") and not has_aof
    is_likely_cache = is_disposable and (is_many or is_large_share)
    may_be_cache = (is_many and is_large_share) or ((is_many or is_large_share) and not theirs)
    crowding = ""
    if is_many and keys < all_keys:
        crowding = "; with allkeys-lru, a growing cache evicts idle sessions too, so prefer TTLs or CACHE_PREFIXES"
    setting = f"EVICTION_POLICY={ALLKEYS_LRU.name}"
    remedy = f"give them TTLs, or set {setting}{crowding}"
    question = "may they be lost? They are gone when all pods stop. If they must last, keep them on Redis"
    if POLICIES[settings.eviction_policy].evicts_all:
        level = ok if is_disposable and not crowding else warning
        yield _Advice(level("TTLs", f"{found}; they are lost when all pods stop, or the map is full{crowding}"))
    elif settings.cache_prefixes and (is_likely_cache or may_be_cache):
        yield _Advice(unknown("TTLs", f"{found}: {question}. If they are a cache, add their prefix to CACHE_PREFIXES"))
    elif is_likely_cache:
        yield _Advice(
            wrong("TTLs", f"{found}; their writes fail once they fill the map: {remedy}"),
            setting,
        )
    elif may_be_cache:
        yield _Advice(unknown("TTLs", f"{found}: {question}. If they are a cache, {remedy}"))
    else:
        level = unknown if has_aof else warning
        yield _Advice(level("TTLs", f"{found}: {question}. Otherwise go on; a full map doesn't evict them"))


# Wording


def _size(size: int) -> str:
    if size < _MIB:
        return count(size, "byte")
    return f"{size / _MIB:,.1f}".removesuffix(".0") + " MiB"


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:_SHOWN]) + (f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else "")


def _examples(group: KeyGroup) -> str:
    return f"the key {group.example}" if group.keys == 1 else f"{group.keys:,} keys such as {group.example}"


def _ago(seconds: str) -> str:
    """Returns a text such as ` (3 days ago)` for Redis' uptime; empty if the server has not told it."""
    if not seconds.isdecimal():
        return ""
    units = ("day", 86400), ("hour", 3600), ("minute", 60), ("second", 1)
    name, length = next((unit for unit in units if int(seconds) >= unit[1]), units[-1])
    return f" ({count(int(seconds) // length, name)} ago)"
