"""Simulates the *life* of one Deployment from a seed, on the product's own code, and checks that it keeps the map.

`life.py` has the events, which `random_life.py` draws and `scripts.py` puts in order. `checks.py` has what must hold.
`kubernetes.py` and `network.py` model what surrounds the pods. `sidecar.py` assembles a node on them, and
`virtual_time.py` runs its threads.
"""
