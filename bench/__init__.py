"""Benchmarks, for Linux. `python -m bench --help` lists them."""
