"""The *redirect*, with which a pytest fixture sends each client without an explicit URL to its private node.

When a redirect begins or ends, the connections of these clients break, as if their node had restarted. So pools,
streams and mirrors move to the other node by their usual recovery.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from weakref import ref

from .processes import PerProcess
from .wire import Stream


class Redirect(NamedTuple):
    """A fixture's redirect; compare with `is`."""

    url: str
    usual_url: str | None
    """GOSSIPCAR_URL outside the fixtures."""

    @property
    def has_ended(self) -> bool:
        """Whether the redirect's fixture has ended."""
        return not any(redirect is self for redirect in _redirects)


_redirects: tuple[Redirect, ...] = ()
"""The redirects of the running fixtures, of which the first one applies."""
_streams = PerProcess[set["ref[Stream]"]](set)
"""The connections of the clients without an explicit URL. A `WeakSet` can't be copied while other threads add to it."""


def current() -> Redirect | None:
    """Returns the redirect that applies, or None outside the fixtures."""
    return next(iter(_redirects), None)


def usual_url() -> str | None:
    """Returns the value that GOSSIPCAR_URL has outside the fixtures, or None if it has none."""
    redirect = current()
    return redirect.usual_url if redirect else os.environ.get("GOSSIPCAR_URL") or None


def chosen_url() -> str | None:
    """Returns GOSSIPCAR_URL if a test has set it to a new value, as for a stub; otherwise None."""
    redirect, url = current(), os.environ.get("GOSSIPCAR_URL", "")
    return url if redirect and url not in ("", redirect.url, redirect.usual_url) else None


def break_at_next_change(stream: Stream, opened_under: Redirect | None) -> None:
    """Lets a connection break as soon as `opened_under` is no longer the current redirect."""
    streams = _streams.get()
    streams.add(ref(stream, streams.discard))
    if current() is not opened_under:
        stream.shut_down()


@contextmanager
def redirected(url: str) -> Iterator[None]:
    """Redirects clients to `url` during a `with` block."""
    outer = _redirects
    _change_to((Redirect(url, usual_url()), *outer))
    try:
        yield
    finally:
        _change_to(outer)


def _change_to(redirects: tuple[Redirect, ...]) -> None:
    global _redirects
    _redirects = redirects
    for reference in _streams.get().copy():
        if stream := reference():
            stream.shut_down()
