"""Sample commands for the parity test: at least one for each HTTP route and each memcached command.

The samples of Redis are the dialogues in `tests/unit/frontends/redis/commands/dialogues.py`.
"""

from typing import NamedTuple


class HttpRequest(NamedTuple):
    """A request to a map with `a` and `b`, which are numbers, and the counter `n`. `status` is that of a lone node."""

    status: int
    method: str
    target: str
    body: bytes | None = None
    headers: tuple[tuple[str, str], ...] = ()


_EXISTS, _IS_NEW = (("If-Match", "*"),), (("If-None-Match", "*"),)
_TWO_VALUES = b'{"a": {"value": "3"}, "b": {"value": "4"}}'
_RECORDS = b'{"key": "a", "value": "3"}\n{"key": "new", "value": "4"}\n'

HTTP_REQUESTS = [
    HttpRequest(*fields)
    for fields in (
        (200, "GET", "/map?k=a&k=n&k=new"),
        (404, "GET", "/map?k=new"),
        (200, "GET", "/map/a"),
        (204, "PUT", "/map?k=a", b"3"),
        (201, "PUT", "/map?k=new&ttl=9", b"3"),
        (412, "PUT", "/map?k=a", b"3", _IS_NEW),
        (204, "PUT", "/map/a", b"3", _EXISTS),
        (201, "PUT", "/map/new", b"3", _IS_NEW),
        (412, "PUT", "/map/new", b"3", _EXISTS),
        (422, "PUT", "/map/a?ttl=0", b"3", _EXISTS),
        (200, "POST", "/map", _TWO_VALUES),
        (200, "POST", "/map", b'{"a": {"value": "3"}, "new": {"value": "4"}}'),
        (200, "POST", "/map", _TWO_VALUES, _EXISTS),
        (412, "POST", "/map", _TWO_VALUES, _IS_NEW),
        (200, "POST", "/add?k=n&n=2"),
        (204, "POST", "/renew?k=a&ttl=9"),
        (204, "DELETE", "/map?k=a&k=new"),
        (404, "DELETE", "/map?k=new"),
        (204, "DELETE", "/map/n"),
        (412, "DELETE", "/map/a", None, _IS_NEW),
        (200, "POST", "/add?k=n"),
        (200, "POST", "/add?k=n", None, _EXISTS),
        (200, "POST", "/add?k=a&n=-5"),
        (200, "POST", "/add?k=new&ttl=9"),
        (204, "POST", "/renew?k=a&ttl=9"),
        (204, "POST", "/renew?k=a&ttl=9", None, _EXISTS),
        (404, "POST", "/renew?k=new&ttl=9"),
        (409, "POST", "/renew?k=n&ttl=9", None, _EXISTS),
        (412, "POST", "/renew?k=n&ttl=9", None, _IS_NEW),
        (200, "POST", "/take?k=n"),
        (404, "POST", "/take?k=new"),
        (200, "POST", "/limit?k=user&max=5&per=60"),
        (200, "GET", "/keys?prefix=a"),
        (200, "DELETE", "/keys?prefix=a"),
        (200, "DELETE", "/keys?prefix=new"),
        (200, "POST", "/export?prefix=a", b""),
        (200, "POST", "/import", _RECORDS),
        (200, "POST", "/import?skip_existing=true", _RECORDS),
        (204, "POST", "/publish?channel=c", b"hello"),
        (200, "POST", "/ofrep/v1/evaluate/flags", b"{}"),
        (404, "POST", "/ofrep/v1/evaluate/flags/new", b"{}"),
    )
]

HTTP_REPORTS = [
    HttpRequest(200, "GET", target)
    for target in (
        *("/", "/stats", "/peers", "/usage", "/openapi.json"),
        *("/watch", "/subscribe?channel=c", "/ofrep/v1/events"),
    )
]
"""The requests whose bodies describe the node, or never end."""

MEMCACHED_COMMANDS = {
    "get a n new": "VALUE",
    "gets a": "VALUE",
    "gat 9 a b": "VALUE",
    "gats 9 a": "VALUE",
    "set a 0 0 1|3": "STORED",
    "set new 0 0 1|3": "STORED",
    "add a 0 0 1|3": "NOT_STORED",
    "add new 0 9 1|3": "STORED",
    "replace a 5 0 1|3": "STORED",
    "append a 0 0 1|3": "STORED",
    "prepend new 0 0 1|3": "NOT_STORED",
    "cas a 0 0 1 7|3": "EXISTS",
    "incr n 2": "3",
    "incr n 2 noreply": "",
    "incr a 2": "3",
    "decr new 2": "NOT_FOUND",
    "touch a 9": "TOUCHED",
    "delete n": "DELETED",
    "delete a noreply": "",
    "delete new": "NOT_FOUND",
    "mg a v t": "VA",
    "mg a T9 t": "HD",
    "mg new N9 v": "VA",
    "ms a 1 MA|3": "HD",
    "ms a 1 T9|3": "HD",
    "md a I": "HD",
    "md a q": "",
    "ma n v": "VA",
    "ma new N9 J5 v": "VA",
    "mn": "MN",
    "flush_all": "OK",
    "version": "VERSION",
    "verbosity 1": "OK",
    "cache_memlimit 9": "OK",
    "stats reset": "RESET",
    "lru_crawler metadump all": "key=n",
    "quit": "",
}
"""Commands to the same map, each with the first word of a lone node's reply. `|` is a line break."""
