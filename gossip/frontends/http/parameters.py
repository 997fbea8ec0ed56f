"""The query parameters of the client port. `routes.py` lists them for each route, for the router and for OpenAPI.

A handler parses the values itself, and explains an invalid one. The schemas must allow no value that it refuses.
"""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from gossip.frontends.http.formats.parameters import parse_seconds
from gossip.frontends.http.keys import DEFAULT_LIMIT, MAX_LIMIT
from gossip.frontends.http.watch import MAX_POLL_SECONDS
from gossip.keyspace.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS
from gossip.pubsub.batches import MAX_CHANNEL_BYTES
from gossip.store.counters.rate_limits import MAX_WINDOW_SECONDS
from gossip.store.entries.entry import MAX_KEY_BYTES, MAX_TTL_SECONDS

Spec = dict[str, Any]
"""A JSON object within the OpenAPI document, such as a schema, a parameter or an operation."""


class Parameter(NamedTuple):
    """The declaration of a query parameter."""

    name: str
    schema: Spec
    """The JSON schema of its value. The type `array` means that the parameter can be repeated."""
    description: str
    required: bool = False
    deprecated: bool = False
    needs: str = ""
    """The parameter without which this one has no effect."""

    def allows(self, value: str) -> bool:
        """Returns whether a value from a URL matches the schema. The values of a switch count in any letter case."""
        return _matches(self.schema.get("items", self.schema), value.lower() if self.schema is SWITCH else value)


def _matches(schema: Mapping[str, Any], text: str) -> bool:
    if schema["type"] == "string":
        has_length = schema.get("minLength", 0) <= len(text) <= schema.get("maxLength", len(text))
        has_form = bool(re.search(schema.get("pattern", ""), text)) and text.isprintable() and "\ufffd" not in text
        return has_length and has_form and text in schema.get("enum", (text,))
    if schema["type"] == "integer":
        number: float | None = int(text) if re.fullmatch("0|-?[1-9][0-9]{0,17}", text) else None
    else:
        number = parse_seconds(text)
    if number is None or number == schema.get("exclusiveMinimum"):
        return False
    return bool(schema.get("minimum", number) <= number <= schema.get("maximum", number))


def array(items: Spec) -> Spec:
    """Returns the schema of a list."""
    return {"type": "array", "items": items}


# Schemas

STRING: Spec = {"type": "string"}
SWITCH: Spec = {"type": "string", "pattern": "^(1|0|true|false)?$"}
COUNT: Spec = {"type": "integer", "minimum": 0}
KEY: Spec = {"type": "string", "minLength": 1, "maxLength": MAX_KEY_BYTES, "pattern": "^[^\\u0000]"}
SECONDS_TO_LIVE: Spec = {
    "type": "number",
    "exclusiveMinimum": 0,
    "maximum": MAX_TTL_SECONDS,
    "description": "time in seconds after which the value expires",
}
_CHANNEL: Spec = {"type": "string", "minLength": 1, "maxLength": MAX_CHANNEL_BYTES // 4}
"""`maxLength` counts characters, and a character takes up to four bytes in UTF-8."""
_AMOUNT: Spec = {"type": "integer", "minimum": 1 - 10**18, "maximum": 10**18 - 1}
_PAGE_LIMIT: Spec = {"type": "integer", "minimum": 1, "maximum": MAX_LIMIT}

# Parameters of several routes

FORMAT = Parameter(
    "format",
    {"type": "string", "enum": ["json", "text"]},
    "Asks for JSON, also for errors. Without it, send `Accept: application/json`.",
)
"""Each route has this parameter."""
ONE_KEY = Parameter("k", KEY, "the key", required=True)
KEYS = Parameter("k", {**array(KEY), "minItems": 1}, "keys", required=True)
TTL = Parameter("ttl", SECONDS_TO_LIVE, SECONDS_TO_LIVE["description"])
PREFIX = Parameter("prefix", STRING, "only keys that begin with this text")
_AFTER = Parameter("after", STRING, "only keys after this one")
_WAIT = Parameter(
    "wait",
    {"type": "string", "pattern": "^([0-9]{1,5}|majority|all)$"},
    "return when this many peers have the write; with `majority` or `all`, a condition has one winner among nodes, "
    "and additions and deletes of keys are atomic",
)
_ACK_TIMEOUT = Parameter(
    "timeout",
    {"type": "number", "minimum": 0, "maximum": round(MAX_WAIT_SECONDS), "default": round(WAIT_SECONDS)},
    "time limit for the acks, in seconds",
)
ACKS = (_WAIT, _ACK_TIMEOUT._replace(needs="wait"))

# Parameters of one route each

WRITE_MANY = (
    Parameter("k", {**array(KEY), "maxItems": 1}, "keys", deprecated=True),
    Parameter("add", _AMOUNT, "use `/add`", deprecated=True),
    Parameter("renew", SECONDS_TO_LIVE, "use `/renew`", deprecated=True),
    TTL,
    *ACKS,
)
ADD = (ONE_KEY, Parameter("n", {**_AMOUNT, "default": 1}, "whole number to add, possibly negative"), TTL, *ACKS)
RENEW = (ONE_KEY, TTL._replace(required=True), *ACKS)
RATE_LIMIT = (
    Parameter("k", KEY, "what is limited, such as a user or an address", required=True),
    Parameter(
        "max",
        {**COUNT, "minimum": 1, "maximum": 10**15 - 1},
        "requests allowed in each window; 1 can refuse a client that keeps the limit; instead, "
        "use PUT with `If-None-Match: *`, `ttl` and `wait=all`",
        required=True,
    ),
    Parameter(
        "per", {**COUNT, "minimum": 1, "maximum": MAX_WINDOW_SECONDS}, "length of the window in seconds", required=True
    ),
    Parameter(
        "cost", {**COUNT, "maximum": 10**15 - 1, "default": 1}, "how many requests this one counts for; 0 only looks"
    ),
)
LIST_KEYS = (
    PREFIX,
    _AFTER,
    Parameter("limit", {**_PAGE_LIMIT, "default": DEFAULT_LIMIT}, "maximum number of keys on a page"),
    Parameter("values", SWITCH, "`1` to include the values"),
)
DELETE_PREFIX = (
    Parameter("prefix", KEY, "how the keys begin", required=True),
    _AFTER,
    Parameter("limit", _PAGE_LIMIT, "how many keys to look at in this request; all by default"),
    *ACKS,
)
IMPORT = (
    Parameter("line", {**COUNT, "maximum": 10**15 - 1, "default": 1}, "number of the first line, for errors"),
    Parameter("skip_existing", SWITCH, "`1` to leave keys that were written or deleted as they are"),
    _WAIT,
    _ACK_TIMEOUT,  # `skip_existing` waits, too
)
WATCH = (
    Parameter("k", array(KEY), "keys"),
    Parameter("prefix", array(STRING), "watch keys that begin with this text"),
    Parameter("since", STRING, "continue after the event with this ID; `none` begins with a reset"),
    Parameter(
        "timeout",
        {"type": "number", "minimum": 0, "maximum": round(MAX_POLL_SECONDS)},
        "long poll: return after the first events, or after this time in seconds",
    ),
    Parameter("values", SWITCH, "`1` to get the current values and `synced` after each `reset`; not with `timeout`"),
)
PUBLISH = (Parameter("channel", _CHANNEL, "the channel", required=True),)
SUBSCRIBE = (
    Parameter("channel", array(_CHANNEL), "get the messages in these channels"),
    Parameter("pattern", array(_CHANNEL), "get the messages in channels that match, such as `orders.*`"),
)
