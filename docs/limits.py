"""The rows of `docs/reference/settings.md#limits`, from the code. `generate.py` writes them into the page."""

from gossip.atomic.messages import MAX_KEYS, MAX_KEYS_BYTES
from gossip.config.settings import load_settings
from gossip.frontends.connection.memory import MAX_REPLY_BYTES
from gossip.frontends.http.flags import MAX_FLAGS_BYTES
from gossip.frontends.http.formats.encoding import MAX_JSON_BYTES
from gossip.frontends.http.map import MAX_JSON_VALUES
from gossip.frontends.memcached import arguments as memcached
from gossip.frontends.redis import subscriber, transaction, watch
from gossip.frontends.redis.commands.collection import MAX_SAMPLES
from gossip.frontends.redis.commands.keys import MAX_LISTED
from gossip.frontends.redis.commands.sets import MAX_UNION_MEMBERS
from gossip.frontends.redis.resp.parser import ARG_OVERHEAD_BYTES, MAX_ARGS
from gossip.frontends.redis.scripts import limits as scripts
from gossip.input.json_input import MAX_ITEMS
from gossip.net.http.streaming import MAX_BACKLOG_BYTES
from gossip.net.limits import Limits
from gossip.parsing.units import format_size
from gossip.pubsub import broker
from gossip.pubsub.batches import HEAD_BYTES, MAX_CHANNEL_BYTES
from gossip.pubsub.subscriber_counts import MAX_QUERIES
from gossip.store.counters.pn_counter import MAX_COUNTER_KEY_BYTES
from gossip.store.entries.entry import MAX_KEY_BYTES, MAX_TTL_SECONDS, MAX_TYPE_BYTES
from gossip.store.keys import patterns
from gossip.store.table import StoreLimits

_DEFAULTS = load_settings({}, {})
_OVER = "`OVERLIMIT`"


def _size(count: int) -> str:
    return format_size(count).replace("Ki", " KiB").replace("Mi", " MiB")


def _setting(name: str, unit: str = "") -> str:
    value = getattr(_DEFAULTS, name.lower())
    return f"{_size(value) if name.endswith('BYTES') else f'{value:,g}'}{unit} ({name})"


LIMITS = {
    "the map": [
        ("keys and values", _setting("MAX_STORE_BYTES"), "the map is [full](../operate/sizing.md#a-full-map)"),
        ("number of keys", f"{StoreLimits().entries:,}, in proportion to MAX_STORE_BYTES", "the map is full"),
        ("a string or a collection", _setting("MAX_VALUE_BYTES"), f"413, {_OVER} or `SERVER_ERROR`"),
        (
            "a key",
            f"1 to {MAX_KEY_BYTES:,} bytes of UTF-8, not beginning with U+0000; {MAX_COUNTER_KEY_BYTES:,} for a "
            "counter. The prefix of a Redis database, such as `db1:`, counts.",
            "422 or `UNSUPPORTED`; Redis reads return nil",
        ),
        ("a key of a memcached client", f"{memcached.MAX_KEY_BYTES} bytes", "`CLIENT_ERROR`"),
        (
            "a TTL",
            f"{MAX_TTL_SECONDS:,} seconds (31 years); for a counter that `INCR` began, until 2052",
            "422; on the Redis port, it is shortened",
        ),
        (
            "keys of one atomic command, script or transaction",
            f"{MAX_KEYS:,}, and {_size(MAX_KEYS_BYTES)} together",
            "`UNSUPPORTED` if it is always atomic; others [fall back](guarantees.md#the-fallback)",
        ),
    ],
    "HTTP": [
        ("path and query, and so a key in a URL", _setting("MAX_TARGET_BYTES"), "414"),
        ("request line and headers", f"{_setting('MAX_HEAD_BYTES')}, {_setting('MAX_FIELDS', ' headers')}", "431"),
        ("a content type", f"{MAX_TYPE_BYTES} printable ASCII characters", "422"),
        ("`POST /map`", f"{MAX_ITEMS:,} keys; a body of twice MAX_VALUE_BYTES plus 64 KiB", "413"),
        ("`GET /map` as JSON", f"{_size(MAX_JSON_VALUES)} of values, {_size(MAX_JSON_BYTES)} of JSON", "422"),
        ("`GET /map` of several keys, as lines", "about 2.7 MiB of collections", "422"),
        ("all feature flags in one response", _size(MAX_FLAGS_BYTES), "an error"),
        ("connections", _setting("MAX_CONNECTIONS"), "[a wait, and at last 503](http.md#connections)"),
        ("watchers and subscribers", _setting("MAX_WATCHERS"), "503"),
        ("their channels or keys together", "about 16,000 channels or 65,000 keys; more with MAX_WATCHERS", "503"),
        (
            "their unread events together",
            f"{_size(MAX_BACKLOG_BYTES)}; an event for several watchers counts once",
            "all streams wait, and the slowest readers are disconnected within seconds",
        ),
    ],
    "Redis commands": [
        (
            "a command",
            f"{MAX_ARGS:,} arguments and {_size(Limits().large_bytes)}, with {ARG_OVERHEAD_BYTES} bytes added per "
            "argument; 16 KiB before `AUTH`",
            f"{_OVER}; too many arguments get `ERR Protocol error`, and close the connection",
        ),
        (
            "a transaction",
            f"{transaction.MAX_COMMANDS:,} commands and {_size(transaction.MAX_BYTES)}",
            f"{_OVER}, and `EXECABORT`",
        ),
        (
            "watched keys of one connection",
            f"{watch.MAX_WATCHED_KEYS:,}, and {_size(watch.MAX_WATCHED_BYTES)} with 300 bytes added per key",
            f"{_OVER}, and `EXECABORT`",
        ),
        ("results of `KEYS`", f"{MAX_LISTED:,}", _OVER),
        ("members of a union", f"{MAX_UNION_MEMBERS:,}", _OVER),
        ("results of `SRANDMEMBER` or `HRANDFIELD` with a negative count", f"{MAX_SAMPLES:,}", _OVER),
        ("one reply", f"{_size(MAX_REPLY_BYTES)}, with 48 bytes added per key of `MGET` or `KEYS`", _OVER),
        (
            "replies to a pipeline that is sent before anything is read",
            _size(MAX_REPLY_BYTES),
            "after about 1 s, the remaining commands get `BACKLOG` and don't run",
        ),
    ],
    "scripts": [
        (
            "time of a script, or of a transaction's scripts",
            f"{_setting('SCRIPT_CPU_SECONDS', ' s of CPU')}, and {scripts.MAX_SCRIPT_WALL_SECONDS:g} s on the clock",
            "`TIMEOUT`",
        ),
        (
            "memory of a script",
            f"{_size(scripts.MAX_SCRIPT_MEMORY_BYTES)} of live data at a `redis.call`, in a heap of twice that; "
            "building a string takes up to four times its size",
            "`OOM`",
        ),
        ("its writes, messages and reply", _size(scripts.MAX_SCRIPT_MEMORY_BYTES), "`OOM`"),
        ("its text", _size(scripts.MAX_SOURCE_BYTES), _OVER),
        (
            "scripts that a node runs at once",
            f"{scripts.MAX_SMALL_SCRIPTS} that need up to {_size(scripts.MAX_SMALL_BYTES)} each, "
            f"plus {scripts.MAX_LARGE_SCRIPTS} that needs more",
            f"`BUSY` after {scripts.MAX_QUEUE_SECONDS:g} s",
        ),
    ],
    "pub/sub": [
        ("a channel's name, or a pattern", f"{MAX_CHANNEL_BYTES:,} bytes", f"422 or {_OVER}"),
        (
            "a message with its channel's name",
            f"the smaller of MAX_VALUE_BYTES and a sixteenth of MAX_STORE_BYTES, minus {HEAD_BYTES} bytes",
            f"413 or {_OVER}",
        ),
        (
            "the messages of the last 2 s, from all pods",
            "a sixteenth of MAX_STORE_BYTES, so about 2 MiB per second; no limit on a node without peers",
            f"publishers wait, and get an error after {broker.MAX_STALL_MICROS // 10**6} s without progress",
        ),
        ("subscriptions of one Redis client", f"{subscriber.MAX_SUBSCRIPTIONS:,}", _OVER),
        (
            "patterns of all clients of a pod",
            f"{broker.MAX_PATTERN_SUBSCRIPTIONS:,} subscriptions, to {patterns.MAX_PATTERNS:,} patterns of "
            f"{_size(patterns.MAX_PATTERN_BYTES)} together; {_size(patterns.MAX_SEARCHED_BYTES)} for their parts "
            "between the first and the last `*`",
            f"503 or {_OVER}",
        ),
        ("channels of `PUBSUB NUMSUB`", f"{MAX_QUERIES:,}, and 64 KiB", _OVER),
        (
            "messages that wait for one subscriber",
            f"{_size(broker.MAX_UNREAD_BYTES)} over HTTP, {_size(subscriber.MAX_WAITING_BYTES)} on the Redis port",
            "it is disconnected",
        ),
    ],
}
