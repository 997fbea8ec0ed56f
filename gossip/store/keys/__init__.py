"""Queries over many keys: listings, prefixes, glob patterns, numbered databases, and usage by prefix."""
