"""The protocol-independent TCP server: listening sockets, the event loop, worker threads, TLS and resource limits."""
