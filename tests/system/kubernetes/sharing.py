"""The markers by which tests share the cluster. `.ci/kubernetes` runs several tests at once, each in its own namespace.

- A test that stops a machine or DNS, or that busy neighbours would fail, is marked `alone`. These run last, one by one.
- Tests with `CORDONS` run one after the other, and so do those with `FILLS_A_MAP`.
- The tests of a file run in order, unless they are `independent`, as the tests of both groups must be.
"""

import pytest

CORDONS = pytest.mark.xdist_group("cordons")
"""The test cordons or drains machines. Other tests' pods tolerate a cordon, and `Application.drain` spares them."""

FILLS_A_MAP = pytest.mark.xdist_group("fills")
"""The test keeps several pods busy for a while. Two such tests at once would starve the control plane."""
