"""Pub/sub across pods: the broker, and the entries that carry publications and subscriber counts."""
