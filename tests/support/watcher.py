"""A client of `/watch` for tests."""

import json
from types import TracebackType
from typing import Any, NamedTuple

import requests

TIMEOUT = 10.0
"""Seconds without any data, heartbeats included, after which a watcher's test fails."""


class Event(NamedTuple):
    """One server-sent event."""

    id: str
    name: str
    data: Any

    @property
    def number(self) -> int:
        return int(self.id.rpartition("-")[2])


class Watcher:
    """A watching client. A context manager: leaving it closes the connection."""

    def __init__(self, url: str, query: str = "", last_id: str = "") -> None:
        """Watch the node at this URL, from after the event with `last_id` if one is given."""
        headers = {"Last-Event-ID": last_id} if last_id else {}
        self.last_id = last_id
        self.response = requests.get(f"{url}/watch{query}", stream=True, timeout=TIMEOUT, headers=headers)
        self._lines = self.response.iter_lines(chunk_size=None)

    def __enter__(self) -> "Watcher":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.response.close()

    def next(self) -> Event:
        """Return the next event, parsed as a browser does. Raises EOFError when the node ends the stream."""
        fields: dict[str, str] = {}
        for line in self._lines:
            name, _, value = line.decode().partition(": ")
            fields[name] = value
            self.last_id = fields.get("id", self.last_id)
            if not line and "data" in fields:
                return Event(self.last_id, fields["event"], json.loads(fields["data"]))
        raise EOFError

    def take(self, count: int) -> list[tuple[str, str]]:
        """Return the names and keys of the next `count` events."""
        events = [self.next() for _ in range(count)]
        return [(event.name, event.data.get("key", "")) for event in events]

    def keys_until_end(self) -> list[str]:
        """Return the keys of all events until the node ends the stream."""
        keys = []
        try:
            while True:
                keys.append(self.next().data["key"])
        except EOFError:
            return keys
