"""`REDIS_TEST_TARGET` replaces the three nodes of the tests in `redis/` and `one_url/`.

With the path of another checkout, the nodes run its code. With `redis`, one Redis server stands in for all three: a
test that fails then expects something that Redis does not do.
"""

import os

from tests.support.nodes import ROOT

TARGET = os.environ.get("REDIS_TEST_TARGET", str(ROOT))
