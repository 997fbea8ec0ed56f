"""Rate limits: `POST /limit?k=<key>&max=<n>&per=<seconds>` says whether one more request is allowed.

The response has the RateLimit-Policy and RateLimit headers of draft-ietf-httpapi-ratelimit-headers-12, so that
applications can pass them on to their clients.
"""

import re
from functools import lru_cache

from gossip.frontends.http.formats.parameters import parse_query
from gossip.frontends.http.services import ApiServices
from gossip.keyspace.effect import NONE
from gossip.net.http.request import Request
from gossip.net.http.response import TEXT, HttpError, Response
from gossip.store.counters.rate_limits import MAX_LIMIT_BYTES, MAX_WINDOW_SECONDS

_NUMBER = re.compile(r"[0-9]{1,15}")
"""Matches an integer of up to 15 digits, the most that the IETF draft's RateLimit headers allow."""

_REFUSED = (b"the limit is reached; try again after the time in Retry-After\n",)


def limit_rate(services: ApiServices, request: Request) -> Response:
    """Counts a request against a key's rate limit: 200 if the request is within the limit, 429 otherwise."""
    keys, parameters = parse_query(request.head.query)
    if len(keys) != 1 or len(keys[0]) > MAX_LIMIT_BYTES:
        raise HttpError(422, f"name one key, with up to {MAX_LIMIT_BYTES} bytes: POST /limit?k=<key>&max=5&per=60")
    quota, per, cost, policy = _parse_policy(
        parameters.get("max", ""), parameters.get("per", ""), parameters.get("cost", "1")
    )
    is_allowed, available, seconds = services.executor.replica_for(NONE).count_request(keys[0], quota, per, cost)
    state = ("RateLimit", f'"default";a={available};w={min(seconds, per)}')
    if is_allowed:
        return Response(200, headers=(policy, state))
    return Response(429, _REFUSED, TEXT, (policy, state, ("Retry-After", str(seconds))))


@lru_cache(maxsize=128)
def _parse_policy(quota: str, seconds: str, cost: str) -> tuple[int, int, int, tuple[str, str]]:
    """Validates a rate limit's query parameters. Returns them as integers, and the RateLimit-Policy header.

    The limit is `quota` requests (`max` in the URL) per `seconds` (`per`). This request counts as `cost` requests.
    """
    if not _NUMBER.fullmatch(quota) or not int(quota):
        raise HttpError(422, "max must be a whole number of up to 15 digits, at least 1, for example max=5")
    if not _NUMBER.fullmatch(seconds) or not 1 <= int(seconds) <= MAX_WINDOW_SECONDS:
        raise HttpError(422, f"per must be a whole number of seconds, up to {MAX_WINDOW_SECONDS}, for example per=60")
    if not _NUMBER.fullmatch(cost) or int(cost) > int(quota):
        raise HttpError(422, "cost must be a whole number and can't exceed max, for example cost=1")
    header = ("RateLimit-Policy", f'"default";q={int(quota)};w={int(seconds)}')
    return int(quota), int(seconds), int(cost), header
