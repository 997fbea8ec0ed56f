"""Gossipcar: a shared, in-memory, volatile key-value map for the pods of a Kubernetes Deployment.

Start with "From a PUT to another pod's GET" in `docs/internals/architecture.md`. `node.py` then shows the layers.
"""

__version__ = "0.17.0"
