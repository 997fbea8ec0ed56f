"""What all ports share: listening sockets, limits and threads. `http/` has the HTTP server."""
