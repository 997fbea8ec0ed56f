"""Exceptions that a connection raises to make its server close it, reject a request, or switch threads."""

from abc import abstractmethod


class ClientGone(ConnectionError):
    """The client has closed the connection."""


class NeedsThread(Exception):
    """The next step would block the event loop, so a worker thread must serve the connection."""


class Overloaded(Exception):
    """The server is temporarily out of a resource. The exception's text is sent to the client, which may retry."""


class Takeover(Exception):
    """Raised to hand a connection over to a thread outside the server, such as the response-streaming thread."""

    @abstractmethod
    def take_over(self) -> None:
        """Passes the connection to its new owner. The server calls this after it has stopped using the connection."""
