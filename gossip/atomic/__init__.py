"""Atomic commands across nodes: reserve the keys at the peers, run the command once, replicate what it wrote."""
