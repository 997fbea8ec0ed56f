"""The bootstrap: a new node copies its cluster's map, and joins its peers, before it serves reads.

`phases.py` has the state machine, and `rounds.py` makes its requests. `copying.py` and `joining.py` keep the state of
one phase each. `verdicts.py` decides when a node may start without the map, and `restraint.py` keeps such a node from
harming its peers. `renames.py` stalls a rollout that changes the cluster's name.
"""
