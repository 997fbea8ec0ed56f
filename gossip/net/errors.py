"""Exceptions with which a connection tells its server how to go on."""

from abc import abstractmethod


class ClientGone(ConnectionError):
    """The client has closed the connection."""


class NeedsThread(Exception):
    """The next step would block the event loop, so a worker thread must serve the connection."""


class Overloaded(Exception):
    """The server lacks a resource for now. The text is a message for the client, who may try again."""


class Takeover(Exception):
    """Another thread serves the connection from now on, such as the one that streams responses."""

    @abstractmethod
    def take_over(self) -> None:
        """Passes the connection to its new owner. The server calls this once it has let go of the connection."""
