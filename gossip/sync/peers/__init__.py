"""The peers of a node: discovery, membership and admission, and the client that sends them requests."""
