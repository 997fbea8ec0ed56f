import pytest

from gossip.net.body import receive_body
from tests.support.fake_socket import FakeSocket


def test_body_is_its_beginning_and_the_chunks_that_follow() -> None:
    connection = FakeSocket([b"c", b"de", b"fgnext"])
    assert receive_body(b"ab", 7, connection.recv_into) == b"abcdefg"
    assert connection.recv(10) == b"next"


def test_error_keeps_no_view_of_the_body() -> None:
    """With such a view in a reference cycle, Python prints a traceback when it collects the body."""

    def time_out(missing: memoryview) -> int:
        raise TimeoutError(missing)

    with pytest.raises(TimeoutError) as caught:
        receive_body(b"ab", 7, time_out)
    with pytest.raises(ValueError, match="released"):
        len(caught.value.args[0])
