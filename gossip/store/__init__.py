"""The replicated map of one node: its entries, its Merkle tree and the lock that guards them. Does no I/O."""
