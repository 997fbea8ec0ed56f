"""Sockets, the event loop and limits, for any protocol."""
