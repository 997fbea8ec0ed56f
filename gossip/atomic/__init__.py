"""Atomic commands across nodes: reserve the keys at the peers, run the command once, replicate what it wrote.

The node whose client sent the command is its *coordinator* (`coordinator.py`). Every node, the coordinator included, is
a *participant* (`participant.py`), which reserves keys for one command at a time. Neither does I/O: `runner.py` carries
their messages, and `tests/simulation/test_atomic.py` runs them on a simulated network.
"""
