"""What all writes share: the expiry, the wait for peers, and the response if the store refuses."""

import math
from collections.abc import Collection, Mapping

from gossip.api.conditions import condition_failed
from gossip.api.parameters import parse_seconds
from gossip.api.services import Services
from gossip.clock import MICROS
from gossip.http.request import BodyLimit
from gossip.http.response import HttpError, Response, text_response
from gossip.settings import PEER_COUNT
from gossip.store.entry import MAX_TTL_SECONDS, encode_attributes
from gossip.store.errors import ConditionFailed, HasParts, NotANumber, StoreFull, WriteRefused
from gossip.store.store import Store

WAIT_SECONDS, MAX_WAIT_SECONDS = 1.0, 30.0
"""How long a write waits for peers: by default, and at most."""

ABSENT = text_response(404, "none of the keys asked for is in the map")


def value_limit(services: Services) -> BodyLimit:
    sentence = "the value is too long (limit {} bytes); write a shorter one, or raise MAX_VALUE_BYTES on all nodes"
    return BodyLimit(services.store.limits.value_bytes, sentence)


def json_limit(services: Services) -> BodyLimit:
    limit = 2 * services.store.limits.value_bytes + 65_536
    return BodyLimit(limit, "the body is too long (limit {} bytes); write fewer values at once")


def write_error(store: Store, error: WriteRefused) -> HttpError:
    if isinstance(error, StoreFull) and error.seconds:
        return HttpError(
            507,
            f"the map is full of deleted keys, which nodes remember for some minutes; try again in {error.seconds} s",
            (("Retry-After", str(error.seconds)),),
        )
    if isinstance(error, StoreFull):
        limits = (
            f"keys and values may take {store.limits.store_bytes} bytes, and there may be {store.limits.entries} keys"
        )
        return HttpError(507, f"the map is full: {limits}; delete some, or raise MAX_STORE_BYTES at all nodes")
    if isinstance(error, NotANumber):
        return HttpError(409, "you can't add to the value: it is not a whole number, or it has spaces or line breaks")
    if isinstance(error, HasParts):
        return HttpError(409, "you can't renew a counter; add 0 to it with a ttl instead: POST /add?k=<key>&n=0&ttl=30")
    if isinstance(error, ConditionFailed):
        return condition_failed()
    return HttpError(
        503, "this node is stopping and accepts no more writes; try again at another node", (("Retry-After", "1"),)
    )


def parse_attributes(store: Store, parameters: Mapping[str, str], content_type: bytes = b"") -> bytes:
    """Returns the attributes of a value written now, with the expiry that `ttl` asks for. Raises HttpError 422."""
    expiry = expiry_after(store, parse_seconds(parameters["ttl"])) if "ttl" in parameters else 0
    return encode_attributes(expiry, content_type)


def expiry_after(store: Store, ttl: float | None, parameter: str = "ttl") -> int:
    """Returns the expiry of a value written now, in microseconds since the Unix epoch. Raises HttpError 422."""
    if ttl is None or not 0 < ttl <= MAX_TTL_SECONDS:
        allowed = f"a positive number of seconds, up to {MAX_TTL_SECONDS}"
        raise HttpError(422, f"{parameter} must be {allowed}, for example {parameter}=30")
    return store.clock.wall() + math.ceil(ttl * MICROS)


Wait = tuple[str, float]
"""How many peers a write waits for, and how many seconds."""


def parse_wait(parameters: Mapping[str, str]) -> Wait | None:
    """Parses `wait` and `timeout`. Raises HttpError 422."""
    if "wait" not in parameters:
        return None
    seconds = parse_seconds(parameters.get("timeout", str(WAIT_SECONDS)))
    if not PEER_COUNT.fullmatch(parameters["wait"]):
        raise HttpError(422, "wait must be a number of peers, majority or all, for example wait=2")
    if seconds is None or seconds > MAX_WAIT_SECONDS:
        raise HttpError(422, f"timeout must be a number of seconds, up to {MAX_WAIT_SECONDS:g}, for example timeout=1")
    return parameters["wait"], seconds


def confirm(services: Services, wait: Wait | None, keys: Collection[bytes], response: Response) -> Response:
    """Returns the response once enough peers have the written keys; with status 202 if time runs out first."""
    if wait is None:
        return response
    count, enough = services.confirm(keys, *wait)
    headers = (*response.headers, ("Gossip-Confirmed", str(count)))
    return response._replace(status=response.status if enough else 202, headers=headers)
