"""Seed files: `reader.py` reads one, and `mounted.py` reads a node's SEED_FILE again when it changes.

For the keys under MANAGED_PREFIXES, `receipts.py` has the rules by which they follow that file, `managed.py` applies
and reports them, and `follower.py` has the thread. `guard.py` refuses a file that would empty a prefix. For the
file's other keys, `drift.py` only names the differences.
"""
