"""What a test logged, as users would read it."""

import pytest

from gossip.observability.logs import Logfmt


def logged(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Returns the lines in logfmt, without the time."""
    return [Logfmt().format(record).partition(" ")[2] for record in caplog.records]
