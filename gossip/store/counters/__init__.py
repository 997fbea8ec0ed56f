"""Counters and rate limits, which all nodes change concurrently, each in a shard of its own."""
