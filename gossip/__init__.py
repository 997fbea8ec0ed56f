"""Gossipcar: a shared, in-memory, volatile key-value map for the pods of a Kubernetes Deployment.

Start with "From a PUT to another pod's GET" in `docs/internals/architecture.md`, a walk through ten files. `node.py`
then shows the layers.

The server is a `ThreadingHTTPServer`, of which only the `socketserver` bases run: they bind, accept, and start workers.
The event loop and the HTTP parser are ours (`net/`). A sync uses `urllib`, of which only the opener runs: it passes
each request to our own handler (`sync/wire/transport.py`). Pushes don't use `urllib`.
"""

__version__ = "0.12.0"
