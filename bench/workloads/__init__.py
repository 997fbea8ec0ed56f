"""The requests that benchmarks send, with a module for each protocol.

A function's `size` is in bytes for a value, in keys for a batch, and in members for a collection.
"""
