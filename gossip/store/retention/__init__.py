"""How long the store keeps an entry: TTL and expiry, capacity and LRU eviction, and tombstone GC."""
