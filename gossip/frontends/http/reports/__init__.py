"""The endpoints that report on a node: its status, its metrics, and what fills its map."""
