"""The query parameters of the client port. `routes.py` lists them for each route, for the router and for OpenAPI.

A handler gets a value from its declaration, as in `TTL.read(parameters)`, which raises HttpError 422 if it is invalid.
`parse_query` returns those `parameters`. Repeatable ones, such as `k`, and `format` are read from the raw query.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from gossip.config.settings import PEER_COUNT
from gossip.frontends.http.formats.url import all_values
from gossip.keyspace.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS
from gossip.net.http.response import HttpError
from gossip.pubsub.batches import MAX_CHANNEL_BYTES
from gossip.store.counters.rate_limits import MAX_WINDOW_SECONDS
from gossip.store.entries.entry import MAX_KEY_BYTES, MAX_TTL_SECONDS
from gossip.sync.push.wait_setting import WaitSetting

type Spec = dict[str, Any]
"""A JSON object within the OpenAPI document, such as a schema, a parameter or an operation."""

DEFAULT_LIMIT, _MAX_LIMIT = 1_000, 10_000
"""The default and the maximum number of keys on one page of a listing."""
_MAX_POLL_SECONDS = 300
_SHOWN_CHARACTERS = 40
_SECONDS = re.compile(r"([0-9]{1,20}(\.[0-9]{0,20})?|\.[0-9]{1,20})([eE][+-]?[0-9]{1,3})?")


@dataclass(frozen=True)
class Parameter:
    """The declaration of a query parameter whose value is any text. Subclasses parse other values."""

    name: str
    schema: Spec
    """The JSON schema of its value, with the bounds and the default. An `array` parameter can be repeated."""
    description: str
    must_be: str = ""
    """Ends the error for an invalid value, after "<name> must be"."""
    required: bool = False
    needs: str = ""
    """The parameter without which this one has no effect."""

    def text(self, parameters: Mapping[str, str]) -> str:
        """Returns the unparsed value, or else the default; empty without either."""
        return parameters[self.name] if self.name in parameters else str(self.schema.get("default", ""))

    def error(self, text: str) -> HttpError:
        """Returns the error for an invalid value, which quotes its `text` unless that is empty."""
        shown = text[:_SHOWN_CHARACTERS] + ("..." if len(text) > _SHOWN_CHARACTERS else "")
        found = f"; it is {shown!a}" if text else ""
        hint = " (a + in a query is a space, so write it as %2B)" if " " in text else ""
        return HttpError(422, f"{self.name} must be {self.must_be}{found}{hint}")

    def allows(self, text: str) -> bool:
        """Returns whether a value matches the schema. `read` accepts each such value, and may accept more."""
        schema = self.schema.get("items", self.schema)
        if schema["type"] == "integer":
            return bool(re.fullmatch("0|-?[1-9][0-9]{0,17}", text)) and self._is_in_range(int(text))
        if schema["type"] == "number":
            return bool(_SECONDS.fullmatch(text)) and self._is_in_range(float(text))
        text = text.lower() if schema is SWITCH else text
        has_length = schema.get("minLength", 0) <= len(text) <= schema.get("maxLength", len(text))
        has_form = bool(re.search(schema.get("pattern", ""), text)) and text.isprintable() and "\ufffd" not in text
        return has_length and has_form and text in schema.get("enum", (text,))

    def _is_in_range(self, number: float) -> bool:
        is_excluded = number == self.schema.get("exclusiveMinimum")
        return not is_excluded and bool(self.schema.get("minimum", 0) <= number <= self.schema["maximum"])


@dataclass(frozen=True)
class Integer(Parameter):
    """A whole number."""

    form: re.Pattern[str] = re.compile("[0-9]{1,15}")

    def read(self, parameters: Mapping[str, str]) -> int:
        """Returns the number."""
        return self.parse(self.text(parameters))

    def parse(self, text: str) -> int:
        """Returns the number for an unparsed value."""
        if not (self.form.fullmatch(text) and self._is_in_range(number := int(text))):
            raise self.error(text)
        return number


class Seconds(Parameter):
    """A duration, as a decimal number."""

    def read(self, parameters: Mapping[str, str]) -> float:
        """Returns the seconds."""
        text = self.text(parameters)
        return self.check(float(text) if _SECONDS.fullmatch(text) else None, text)

    def check(self, seconds: float | None, text: str = "") -> float:
        """Returns valid seconds unchanged, also those from a JSON body. None stands for a value that is no number.
        An error quotes `text`."""
        if seconds is None or not self._is_in_range(seconds):
            raise self.error(text)
        return seconds


class Switch(Parameter):
    """On or off, in any letter case."""

    def read(self, parameters: Mapping[str, str]) -> bool:
        """Returns whether the switch is on."""
        if not self.allows(text := self.text(parameters)):
            raise self.error(text)
        return text.lower() in ("1", "true")


class PeerCount(Parameter):
    """A number of peers, `majority` or `all`."""

    def read(self, parameters: Mapping[str, str]) -> WaitSetting:
        """Returns how many peers must ack."""
        if not PEER_COUNT.fullmatch(text := self.text(parameters)):
            raise self.error(text)
        return WaitSetting.parse(text)


class Channels(Parameter):
    """Names or patterns of pub/sub channels."""

    def read_all(self, query: bytes) -> list[bytes]:
        """Returns each value in a raw query."""
        names = all_values(query, self.name)
        if any(not name or len(name.encode()) > MAX_CHANNEL_BYTES or "\ufffd" in name for name in names):
            raise HttpError(422, f"a {self.name} must have 1 to {MAX_CHANNEL_BYTES} bytes of valid UTF-8")
        return [name.encode() for name in names]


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
_PAGE_SIZE: Spec = {"type": "integer", "minimum": 1, "maximum": _MAX_LIMIT}
_LARGE_COUNT: Spec = {**COUNT, "maximum": 10**15 - 1}
"""Up to 15 digits, the most that the IETF draft's RateLimit headers allow."""

# Parameters of several routes

FORMAT = Parameter(
    "format",
    {"type": "string", "enum": ["json", "text"]},
    "Asks for JSON, also for errors. Without it, send `Accept: application/json`.",
)
"""Each route has this parameter."""
ONE_KEY = Parameter("k", KEY, "the key", required=True)
KEYS = Parameter("k", {**array(KEY), "minItems": 1}, "keys", required=True)
TTL = Seconds(
    "ttl",
    SECONDS_TO_LIVE,
    SECONDS_TO_LIVE["description"],
    must_be=f"a positive number of seconds, up to {MAX_TTL_SECONDS}, for example ttl=30",
)
PREFIX = Parameter("prefix", STRING, "only keys that begin with this text")
AFTER = Parameter("after", STRING, "only keys after this one")
WAIT = PeerCount(
    "wait",
    {"type": "string", "pattern": f"^({PEER_COUNT.pattern})$"},
    "return when this many peers have the write; with `majority` or `all`, a condition has one winner among nodes, "
    "and additions and deletes of keys are atomic",
    must_be="a number of peers, majority or all, for example wait=2",
)
ACK_TIMEOUT = Seconds(
    "timeout",
    {"type": "number", "minimum": 0, "maximum": round(MAX_WAIT_SECONDS), "default": WAIT_SECONDS},
    "time limit for the acks, in seconds",
    must_be=f"a number of seconds, up to {MAX_WAIT_SECONDS:g}, for example timeout=1",
)
ACKS = (WAIT, replace(ACK_TIMEOUT, needs=WAIT.name))

# Parameters of one path each, and the lists for its routes

AMOUNT = Integer(
    "n",
    {"type": "integer", "minimum": 1 - 10**18, "maximum": 10**18 - 1, "default": 1},
    "whole number to add, possibly negative",
    must_be="a whole number of up to 18 digits, for example n=5",
    form=re.compile("-?[0-9]{1,18}"),
)
ADD = (ONE_KEY, AMOUNT, TTL, *ACKS)
RENEW = (ONE_KEY, replace(TTL, required=True), *ACKS)
WRITE_MANY = (TTL, *ACKS)

QUOTA = Integer(
    "max",
    {**_LARGE_COUNT, "minimum": 1},
    "requests allowed in each window; 1 can refuse a client that keeps the limit; instead, "
    "use PUT with `If-None-Match: *`, `ttl` and `wait=all`",
    must_be="a whole number of up to 15 digits, at least 1, for example max=5",
    required=True,
)
WINDOW = Integer(
    "per",
    {**COUNT, "minimum": 1, "maximum": MAX_WINDOW_SECONDS},
    "length of the window in seconds",
    must_be=f"a whole number of seconds, up to {MAX_WINDOW_SECONDS}, for example per=60",
    required=True,
)
COST = Integer(
    "cost",
    {**_LARGE_COUNT, "default": 1},
    "how many requests this one counts for; 0 only looks",
    must_be="a whole number and can't exceed max, for example cost=1",
)
RATE_LIMIT = (replace(ONE_KEY, description="what is limited, such as a user or an address"), QUOTA, WINDOW, COST)

LIMIT = Integer(
    "limit",
    {**_PAGE_SIZE, "default": DEFAULT_LIMIT},
    "maximum number of keys on a page",
    must_be=f"a whole number from 1 to {_MAX_LIMIT}, for example limit={DEFAULT_LIMIT}",
    form=re.compile("[0-9]{1,5}"),
)
VALUES = Switch("values", SWITCH, "`1` to include the values", "1 or 0: with 1, the response includes the values")
PREVIEW = Switch(
    "preview",
    SWITCH,
    "`1` to get only the start of each long value, and its `size`; a change also has its `time`",
    must_be="1 or 0: with 1, the response has only the start of each long value",
)
LIST_KEYS = (PREFIX, AFTER, LIMIT, VALUES, replace(PREVIEW, needs=VALUES.name))
DELETE_LIMIT = replace(LIMIT, schema=_PAGE_SIZE, description="how many keys to look at in this request; all by default")
ONE_PREFIX = Parameter("prefix", KEY, "how the keys begin", required=True)
DELETE_PREFIX = (ONE_PREFIX, AFTER, DELETE_LIMIT, *ACKS)

FIRST_LINE = Integer(
    "line",
    {**_LARGE_COUNT, "default": 1},
    "number of the first line, for errors",
    must_be="the number of the body's first line, for example line=1",
)
SKIP_EXISTING = Switch(
    "skip_existing",
    SWITCH,
    "`1` to leave keys that were written or deleted as they are",
    must_be="1 or 0: with 1, keys that exist or were deleted stay as they are",
)
IMPORT = (FIRST_LINE, SKIP_EXISTING, WAIT, ACK_TIMEOUT)  # `timeout` needs no `wait`: `skip_existing` waits, too

PREFIXES = Parameter("prefix", array(STRING), "watch keys that begin with this text")
SINCE = Parameter("since", STRING, "continue after the event with this ID; `none` begins with a reset")
POLL_TIMEOUT = Seconds(
    "timeout",
    {"type": "number", "minimum": 0, "maximum": _MAX_POLL_SECONDS},
    "long poll: return after the first events, or after this time in seconds",
    must_be=f"a number of seconds, up to {_MAX_POLL_SECONDS}, for example timeout=30",
)
CURRENT_VALUES = Switch(
    "values",
    SWITCH,
    "`1` to get the current values and `synced` after each `reset`; not with `timeout`",
    must_be="1 or 0: with 1, the stream begins with the current values",
)
WATCH = (Parameter("k", array(KEY), "keys"), PREFIXES, SINCE, POLL_TIMEOUT, CURRENT_VALUES, PREVIEW)

CHANNEL = Channels("channel", _CHANNEL, "the channel", required=True)
CHANNELS = Channels("channel", array(_CHANNEL), "get the messages in these channels")
PATTERNS = Channels("pattern", array(_CHANNEL), "get the messages in channels that match, such as `orders.*`")
