import re
import time
from email.utils import parsedate_to_datetime

import pytest

from gossip.net.http.response import Response, encode_head, http_date

DATE = re.compile(rb"Date: ([^\r]+ GMT)\r\n")


@pytest.mark.parametrize(
    ("response", "connection", "expected"),
    [
        (Response(200, (b"ab", b"c"), "text/x"), "", b"200 OK\r\nContent-Type: text/x\r\nContent-Length: 3\r\n"),
        (Response(204), "close", b"204 No Content\r\nConnection: close\r\nContent-Length: 0\r\n"),
        (Response(304, headers=(("ETag", '"x"'),)), "", b'304 Not Modified\r\nETag: "x"\r\n'),
        (
            Response(405, headers=(("Allow", "GET"), ("X", "y"))),
            "keep-alive",
            b"405 Method Not Allowed\r\nAllow: GET\r\nX: y\r\nConnection: keep-alive\r\nContent-Length: 0\r\n",
        ),
    ],
)
def test_response_head_has_status_and_headers(response: Response, connection: str, expected: bytes) -> None:
    without_date, dates = DATE.subn(b"", encode_head(response, sum(map(len, response.body)), connection))
    assert (without_date, dates) == (b"HTTP/1.1 " + expected + b"\r\n", 1)


def test_date_header_is_the_current_time() -> None:
    before = int(time.time())
    match = DATE.search(encode_head(Response(200), 0))
    assert match
    assert before <= parsedate_to_datetime(match[1].decode()).timestamp() <= time.time()


@pytest.mark.parametrize(
    ("seconds", "date"),
    [
        (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
        (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
        (1_709_251_199, "Thu, 29 Feb 2024 23:59:59 GMT"),
    ],
)
def test_dates_have_the_format_of_rfc_9110(seconds: int, date: str) -> None:
    assert http_date(seconds) == date
