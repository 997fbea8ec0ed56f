"""Rate limits: `POST /limit?k=<key>&max=<n>&per=<seconds>` says whether one more request is allowed.

The response has the RateLimit-Policy and RateLimit headers of draft-ietf-httpapi-ratelimit-headers-12, so that
applications can pass them on to their clients.
"""

from functools import lru_cache

from gossip.frontends.http.formats.url import parse_query
from gossip.frontends.http.parameters import COST, QUOTA, WINDOW
from gossip.frontends.http.services import ApiServices
from gossip.keyspace.effect import NONE
from gossip.net.http.request import Request
from gossip.net.http.response import TEXT, HttpError, Response
from gossip.store.counters.rate_limits import MAX_LIMIT_BYTES

_REFUSED = (b"the limit is reached; try again after the time in Retry-After\n",)


def limit_rate(services: ApiServices, request: Request) -> Response:
    """Counts a request against a key's rate limit: 200 if the request is within the limit, 429 otherwise."""
    keys, parameters = parse_query(request.head.query)
    if len(keys) != 1 or len(keys[0]) > MAX_LIMIT_BYTES:
        raise HttpError(422, f"name one key, with up to {MAX_LIMIT_BYTES} bytes: POST /limit?k=<key>&max=5&per=60")
    quota, per, cost, policy = _parse_policy(QUOTA.text(parameters), WINDOW.text(parameters), COST.text(parameters))
    is_allowed, available, seconds = services.executor.replica_for(NONE).count_request(keys[0], quota, per, cost)
    state = ("RateLimit", f'"default";a={available};w={min(seconds, per)}')
    if is_allowed:
        return Response(200, headers=(policy, state))
    return Response(429, _REFUSED, TEXT, (policy, state, ("Retry-After", str(seconds))))


@lru_cache(maxsize=128)
def _parse_policy(quota_text: str, per_text: str, cost_text: str) -> tuple[int, int, int, tuple[str, str]]:
    """Returns a rate limit's query parameters as integers, and the RateLimit-Policy header. Raises HttpError 422."""
    quota, per, cost = QUOTA.parse(quota_text), WINDOW.parse(per_text), COST.parse(cost_text)
    if cost > quota:
        raise COST.error(cost_text)
    return quota, per, cost, ("RateLimit-Policy", f'"default";q={quota};w={per}')
