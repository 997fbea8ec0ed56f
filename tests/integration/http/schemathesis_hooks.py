"""Hooks that make schemathesis' requests more useful.

None waits for more than 50 ms. Half of them use one key, so that requests find what others wrote. And they have what
the API needs but no schema can demand.
"""

import random
from typing import Any

import schemathesis
from schemathesis.core import NotSet

MAX_TIMEOUT = 0.05
KEY = "one key"


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: Any, kwargs: dict[str, Any]) -> None:
    case.query["timeout"] = shorten(case.query.get("timeout"))
    case.query["format"] = "json"  # the document describes errors in JSON
    if case.path == "/limit":
        case.query.pop("cost", None)  # it may not exceed `max`
    elif case.path == "/map" and case.method == "POST":
        complete_items(case)
    if random.random() < 0.5:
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
    """Each value needs `value` or `base64`. The parameters for one key are deprecated, and have other responses."""
    for name in ("k", "add", "renew"):
        case.query.pop(name, None)
    if isinstance(case.body, NotSet):
        case.body, case.media_type = {KEY: {}}, "application/json"
    for item in case.body.values() if isinstance(case.body, dict) else ():
        if isinstance(item, dict):
            item.pop("contentType", None)  # so that all values have the type in the document
            if "value" in item:
                item.pop("base64", None)
            elif "base64" not in item:
                item["value"] = ""
