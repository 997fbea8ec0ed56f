#!/usr/bin/env python3
"""Runs Gossipcar from a copy of the repository, without an installation; see `--help`."""

import sys

if sys.version_info < (3, 14):  # noqa: UP036
    sys.exit("gossipcar: Python 3.14 or newer is needed, this is " + sys.version.split()[0])

from gossip.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
