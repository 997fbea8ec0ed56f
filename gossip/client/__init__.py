"""A client for Gossipcar nodes that needs only the standard library. You may copy this folder into your application."""

import sys
from typing import TYPE_CHECKING, Any

if sys.version_info < (3, 14):  # noqa: UP036 - a copied folder has no installer that would check this
    raise ImportError("this client needs Python 3.14 or newer; see docs/operate/upgrading.md#the-python-client")

from .client import Client, Kept, Mirror, Subscription, Watch
from .results import (
    ConditionFailed,
    Entry,
    Event,
    GossipcarError,
    Imported,
    ManyWritten,
    Message,
    NotConfirmed,
    NotReachable,
    RateLimit,
    RequestRefused,
    Written,
)

if TYPE_CHECKING:
    from .async_client import AsyncClient

__all__ = [
    "AsyncClient",
    "Client",
    "ConditionFailed",
    "Entry",
    "Event",
    "GossipcarError",
    "Imported",
    "Kept",
    "ManyWritten",
    "Message",
    "Mirror",
    "NotConfirmed",
    "NotReachable",
    "RateLimit",
    "RequestRefused",
    "Subscription",
    "Watch",
    "Written",
]


def __getattr__(name: str) -> Any:
    # Import AsyncClient lazily: asyncio is slow to import, and most users of this package don't need it.
    if name == "AsyncClient":
        from .async_client import AsyncClient

        return AsyncClient
    raise AttributeError(f"module {__name__} has no attribute {name}")
