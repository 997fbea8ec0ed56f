"""`gossipcar import redis://…`: reads a running Redis or Valkey server, which is called the *source*.

From the bottom up: `url.py` parses the source's URL, `connection.py` speaks RESP, `server.py` lists the databases and
keys, `keys.py` decides which keys the map can take, `values.py` reads their values, `records.py` turns them
into records, `check/` judges the workload, and `run.py` is the command.

Invariants:

- Read only: besides AUTH, HELLO and SELECT, the source gets only commands that read.
- No stalls: each command's work is bounded, and so is each pipeline.
- Constant memory: nothing grows with the number of keys.
- No passwords: no message quotes the URL. The source is named by its host and port.

This package imports modules of the node, so `import` loads it only when it is given a URL.
"""


class SourceError(Exception):
    """The source can't be read. The message says why, and what to do. The exit status is FAILED."""


class SourceNotReachable(SourceError):
    """The source doesn't answer, or no longer does. The exit status is NOT_REACHABLE."""
