"""Gossipcar: a shared, in-memory, volatile key-value map for the pods of a Kubernetes Deployment.

Three files are the core, and the place to start reading:

- `net/http/server.py`: the `ThreadingHTTPServer` that serves the map API.
- `store/table.py`: the lock-guarded dict of entries with timestamps, which `store/store.py` writes.
- `sync/gossiper.py`: the daemon thread that syncs with a random peer in each round.

`node.py` puts them together. `docs/internals/architecture.md` describes the other packages.
"""

__version__ = "0.11.0"
