"""Hooks that adjust the requests that schemathesis generates.

No request waits for more than 50 ms. Half of the requests use the same key, so that reads find earlier writes. The
hooks also enforce API constraints that a schema cannot express.
"""

import random
from typing import Any
from urllib.parse import urlencode

import schemathesis
from schemathesis.core import NotSet

MAX_TIMEOUT = 0.05
KEY = "one key"
MAX_QUERY_BYTES = 8000

rng = random.Random(0)


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: Any, kwargs: dict[str, Any]) -> None:
    case.query["timeout"] = shorten(case.query.get("timeout"))
    # The OpenAPI document describes errors only as JSON, so each request asks for JSON.
    case.query["format"] = "json"
    if case.path == "/limit":
        # A random `cost` is removed, because `cost` must not exceed `max`.
        case.query.pop("cost", None)
    elif case.path == "/map" and case.method == "POST":
        complete_items(case)
    elif case.path == "/import" and case.method == "POST":
        # A schema can't describe JSON Lines, so the random bytes are replaced by a record.
        case.body, case.media_type = b'{"key": "imported", "value": "1"}\n', "application/octet-stream"
    # The limit on the length of a URL is no part of the document.
    is_too_long = len(urlencode({**case.path_parameters, **case.query}, doseq=True, errors="replace")) > MAX_QUERY_BYTES
    if is_too_long and "prefix" in case.query:
        case.query["prefix"] = KEY
    if is_too_long or rng.random() < 0.5:
        for parameters, name in ((case.path_parameters, "key"), (case.query, "k")):
            if name in parameters:
                parameters[name] = KEY
        for condition in ("If-Match", "If-None-Match"):
            case.headers.pop(condition, None)


def shorten(timeout: Any) -> Any:
    try:
        return min(float(timeout), MAX_TIMEOUT)
    except ValueError:
        return timeout
    except TypeError:
        return MAX_TIMEOUT


def complete_items(case: Any) -> None:
    """Gives each entry of a bulk write a `value` or `base64`."""
    if isinstance(case.body, NotSet):
        case.body, case.media_type = {KEY: {}}, "application/json"
    for item in case.body.values() if isinstance(case.body, dict) else ():
        if isinstance(item, dict):
            # Without a content type of its own, a value is returned with the type that the OpenAPI document declares.
            item.pop("contentType", None)
            if "value" in item:
                item.pop("base64", None)
            elif "base64" not in item:
                item["value"] = ""
