"""Gossipcar: a shared, in-memory, volatile key-value map for the pods of a Kubernetes Deployment.

Start with "From a PUT to another pod's GET" in `docs/internals/architecture.md`, a walk through ten files. `node.py`
then shows the layers.

Of `ThreadingHTTPServer`, only its `socketserver` bases run: they bind, accept, and start worker threads. The event loop
and the HTTP parser are ours (`net/`). Of `urllib`, the opener runs: it passes each request of a sync to our own handler
(`sync/wire/transport.py`). Pushes go past it.
"""

__version__ = "0.11.0"
