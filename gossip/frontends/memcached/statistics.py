"""The commands of memcached monitoring tools: `stats`, with the node's metrics in memcached's names, and key dumps."""

import os
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from urllib.parse import quote

from gossip.clock import MICROS
from gossip.frontends.memcached.arguments import BAD_FORMAT, Command, CommandError
from gossip.frontends.memcached.items import Items, Reply, cas_id
from gossip.frontends.services import Services
from gossip.store.entries.entry import Entry, entry_size, last_use

VERSION = "1.6.18"
"""The memcached version that this port reports. Clients use it to decide which commands they may send."""

_MAX_CACHEDUMP_BYTES = 2 * 1024 * 1024
"""The reply to `stats cachedump` is truncated at this many bytes, as in memcached."""


def stats(items: Items, command: Command, _: bytes) -> Reply | Iterator[bytes]:
    """Handles `stats` and its subcommands: items, settings, slabs, sizes, reset and cachedump."""
    names = command.keys
    if names[:1] == (b"cachedump",):
        return _cachedump(items, names[1:])
    if names[:1] == (b"reset",):
        items.outcomes.reset(_counts(items))
        return (b"RESET\r\n",)
    group = _GROUPS.get(names[0] if names else b"")
    if group is None:
        raise CommandError
    counts = {name: count - items.outcomes.at_reset.get(name, 0) for name, count in _counts(items).items()}
    lines = "".join(f"STAT {name} {value}\r\n" for name, value in group(items.services, counts).items())
    return (lines.encode(), b"END\r\n")


def _counts(items: Items) -> Mapping[str, int]:
    metrics = items.services.metrics
    commands: Counter[str] = Counter()
    for (name, _), count in metrics.commands.counts.items():
        commands[name] += count
    hits, misses = metrics.cache_hits.total, metrics.cache_misses.total
    return {
        "cmd_get": hits + misses,
        "cmd_set": sum(commands[name] for name in ("set", "add", "replace", "cas", "append", "prepend", "ms")),
        "cmd_flush": commands["flush_all"],
        "cmd_touch": commands["touch"] + commands["gat"] + commands["gats"],
        "get_hits": hits,
        "get_misses": misses,
        "evictions": items.services.store.cache.evictions,
        **items.outcomes.counts.totals,
    }


def _general(services: Services, counts: Mapping[str, int]) -> Mapping[str, object]:
    store, times = services.store, os.times()
    return {
        "pid": os.getpid(),
        "uptime": services.uptime(),
        "time": store.clock.wall() // MICROS,
        "version": VERSION,
        "rusage_user": f"{times.user:.6f}",
        "rusage_system": f"{times.system:.6f}",
        "threads": threading.active_count(),
        "curr_connections": services.connections().get("memcached", 0),
        "curr_items": store.key_count,
        "bytes": store.total_bytes,
        "limit_maxbytes": store.limits.store_bytes,
        **counts,
    }


def _items(services: Services, counts: Mapping[str, int]) -> Mapping[str, object]:
    """Returns the fields of memcached's `stats items`, given the node's statistics in `counts`.

    All keys are reported as one slab class (memcached's group of values of similar size), because tools add up the slab
    classes.
    """
    number = services.store.key_count
    return {"items:1:number": number, "items:1:evicted": counts["evictions"]}


def _slabs(services: Services, counts: Mapping[str, int]) -> Mapping[str, object]:
    """Returns `stats slabs`, with all keys in one slab class.

    The class has a page, because `memcached-tool` hides classes without pages. It has write counts, because Prometheus'
    exporter reports the server as down without them.
    """
    store = services.store
    number = store.key_count
    found = {"active_slabs": 1, "total_malloced": store.total_bytes}
    if number:
        average = max(1, store.total_bytes // number)
        found |= {"1:chunk_size": average, "1:total_pages": 1, "1:used_chunks": number}
        found |= {"1:total_chunks": max(number, store.limits.store_bytes // average)}
        found |= {f"1:{name}": counts[name] for name in ("cmd_set", "cas_hits", "cas_badval")}
    return found


def _settings(services: Services, _: Mapping[str, int]) -> Mapping[str, object]:
    limits = services.store.limits
    return {"maxbytes": limits.store_bytes, "item_size_max": limits.value_bytes}


_GROUPS: dict[bytes, Callable[[Services, Mapping[str, int]], Mapping[str, object]]] = {
    b"": _general,
    b"items": _items,
    b"settings": _settings,
    b"slabs": _slabs,
    b"sizes": lambda *_: {},
}


def metadump(items: Items, command: Command, _: bytes) -> Iterator[bytes]:
    """Handles `lru_crawler metadump`. Yields one line per key, because the whole dump may be larger than the map."""
    if command.keys[:1] != (b"metadump",) or len(command.keys) == 1:
        raise CommandError
    return (_describe(items, key, entry) for key, entry in items.all())


def _describe(items: Items, key: bytes, entry: Entry) -> bytes:
    expiry = entry.expires_at // MICROS or -1
    used = max(entry.stamp, last_use(entry)) // MICROS
    fetched = "yes" if items.was_read(key, entry) else "no"
    return (
        f"key={quote(key, safe='')} exp={expiry} la={used} cas={cas_id(entry)} fetch={fetched} cls=1 "
        f"size={entry_size(key, entry)}\n"
    ).encode()


def _cachedump(items: Items, args: Sequence[bytes]) -> Iterator[bytes]:
    """Handles `stats cachedump <slab class> <limit>`, and yields one line per key.

    All keys are in slab class 1. A limit of 0 means no limit.
    """
    if len(args) != 2:
        raise CommandError(b"CLIENT_ERROR bad command line")
    if not (args[0].isdigit() and args[1].isdigit()):
        raise CommandError(BAD_FORMAT)
    if int(args[0][:20]) != 1:
        return
    size, limit = 0, int(args[1][:20])
    for number, (key, entry) in enumerate(items.all(), 1):
        line = b"ITEM %b [%d b; %d s]\r\n" % (key, len(entry.value or b""), entry.expires_at // MICROS)
        size += len(line)
        if size > _MAX_CACHEDUMP_BYTES:
            return
        yield line
        if number == limit:
            return
