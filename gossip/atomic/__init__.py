"""Atomic commands across nodes: reserve the keys at the peers, run the commands, replicate what they wrote.

A client's command is a *job* (`job.py`). The jobs that wait at a node form a *group* (`group.py`), which has one
reservation and one commit. `scheduler.py` forms the groups and drives them. The node of a group's clients is its
*coordinator* (`coordinator.py`). Every node, the coordinator included, is a *participant* (`participant.py`), which
reserves a key for one group at a time. To a participant, a group is one command with several keys.

`folding.py` submits jobs of the node itself, which keep counters small.

No module here does I/O, so `tests/simulation/test_atomic.py` runs all of them on a simulated network.
"""
