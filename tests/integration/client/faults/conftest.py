from collections.abc import Iterator

import pytest

from tests.integration.client.faults.clients import event_loop, stop_event_loop


@pytest.fixture(scope="module", autouse=True)
def _event_loop() -> Iterator[None]:
    event_loop()  # or two threads of a test could each start one
    yield
    stop_event_loop()
