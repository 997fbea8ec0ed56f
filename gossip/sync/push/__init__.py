"""Pushes each write to the peers at once, and collects their acks. Gossip repairs what a push misses."""
