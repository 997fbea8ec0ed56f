"""Simulates the *life* of a Deployment's flags from a seed, and checks that they follow the operator's orders.

An *order* is a version of the seed file that the operator has applied, with or without a rollout. `life.py` has the
events, which `random_life.py` draws and `scripts.py` puts in order. `kubernetes.py` brings the files to the pods, and
`checks.py` has what must hold. The pods, their network and the virtual time are those of `tests.simulation.lives`.
"""
