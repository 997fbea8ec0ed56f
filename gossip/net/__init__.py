"""Listening sockets, connection limits and the thread pool. `http/` has the HTTP server."""
