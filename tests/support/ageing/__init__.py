"""Ages a cluster of real nodes, and compares the oldest node with a new one, and the last hour with the first hours.

`workloads.py` has the workloads, and `run.py` runs them. The nodes' wall clock is virtual, and jumps from hour to hour.
`tests/integration/node/test_ageing.py` uses both.
"""
