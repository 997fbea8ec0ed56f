"""Exceptions that a connection raises to make its server close it, reject a request, or switch threads."""

import ssl

CLOSED = (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError)
"""The errors of a connection that was closed or reset, with or without TLS."""


class ClientGone(ConnectionError):
    """The client has closed the connection."""


class NeedsThread(Exception):
    """The next step would block the event loop, so a worker thread must serve the connection."""


class Overloaded(Exception):
    """The server is temporarily out of a resource. The exception's text is sent to the client, which may retry."""
