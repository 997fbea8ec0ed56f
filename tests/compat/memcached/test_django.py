"""Django's own tests of its cache backend."""

from pathlib import Path

import pytest

from tests.compat.django_suite import run_django_tests
from tests.support.nodes import RunningNode

SETTINGS = """
from test_sqlite import *
CACHES = {{
    "default": {{
        "BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache",
        "LOCATION": "127.0.0.1:{port}",
    }}
}}
"""


@pytest.mark.release  # Django's suite sleeps for fixed times, so it depends on the machine's speed
def test_cache_tests_of_django_pass(node: RunningNode, tmp_path: Path) -> None:
    settings = SETTINGS.format(port=node.memcached_port)
    assert run_django_tests(tmp_path, settings, "cache.tests.PyMemcacheCacheTests") > 50
