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
    """A client of a node's `/watch` event stream. A context manager: leaving it closes the connection."""

    def __init__(self, url: str, query: str = "", last_id: str = "") -> None:
        """Opens the event stream of the node at `url`. With `last_id`, resumes after the event with that ID."""
        headers = {"Last-Event-ID": last_id} if last_id else {}
        self.last_id = last_id
        self.response = requests.get(f"{url}/watch{query}", stream=True, timeout=TIMEOUT, headers=headers)
        self._lines = self.response.iter_lines(chunk_size=None)

    def __enter__(self) -> Watcher:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.response.close()

    def next(self) -> Event:
        """Returns the next event, parsed as a browser would. Raises EOFError when the node ends the stream."""
        fields: dict[str, str] = {}
        for line in self._lines:
            name, _, value = line.decode().partition(": ")
            fields[name] = value
            self.last_id = fields.get("id", self.last_id)
            if not line and "data" in fields:
                return Event(self.last_id, fields["event"], json.loads(fields["data"]))
        raise EOFError

    def take(self, count: int) -> list[tuple[str, str]]:
        """Returns (event name, key) for each of the next `count` events."""
        events = [self.next() for _ in range(count)]
        return [(event.name, event.data.get("key", "")) for event in events]

    def keys_until_end(self) -> list[str]:
        """Reads events until the node ends the stream, and returns their keys."""
        keys = []
        try:
            while True:
                keys.append(self.next().data["key"])
        except EOFError:
            return keys
