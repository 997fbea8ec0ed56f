"""The exact replies of memcached 1.6.18 to valid and invalid commands, on which clients depend."""

import re
from collections.abc import Iterator

import pytest

from gossip.frontends.memcached.items import cas_id
from gossip.store.entries.entry import Entry
from gossip.store.table import StoreLimits
from tests.unit.frontends.memcached.serving import Memcached, serving

REPLIES = {
    "a negative number": (
        "set n 0 0 2|-5|incr n 1|get n|",
        "STORED|CLIENT_ERROR cannot increment or decrement non-numeric value|VALUE n 0 2|-5|END|",
    ),
    "unknown command": ("foo|", "ERROR|"),
    "empty line": ("|", "ERROR|"),
    "upper case": ("GET a|", "ERROR|"),
    "get without key": ("get|", "ERROR|"),
    "noreply with a wrong command": (
        "set a x 0 1 noreply|x|set a 0 0 1 noreply|xy|set a noreply|incr a x noreply|incr a noreply|touch noreply|"
        "delete a 5 noreply|add {longest}k 0 0 1 noreply|x|add a 0 0 1048576 noreply|{huge}|version|",
        "ERROR|VERSION 1.6.18|",
    ),
    "noreply with an unknown command": ("foo noreply|", "ERROR|"),
    "several spaces": ("set a 0 0 1|x|  get  a |", "STORED|VALUE a 0 1|x|END|"),
    "set, too few words": ("set a 0 0|", "ERROR|"),
    "set, length not a number": ("set a 0 0 x|", "CLIENT_ERROR bad command line format|"),
    "set, negative length": ("set a 0 0 -1|", "CLIENT_ERROR bad command line format|"),
    "set, flags not a number": ("set a x 0 1|", "CLIENT_ERROR bad command line format|"),
    "set, expiry not a number": ("set a 0 x 1|", "CLIENT_ERROR bad command line format|"),
    "set, wrong word at the end": ("set a 0 0 1 foo|x|", "STORED|"),
    "set, length that nobody sends: the connection ends": (
        "set a 0 0 99999999999|version|",
        "CLIENT_ERROR bad command line format|",
    ),
    "set, data longer than its length": (
        "set a 0 0 2|abcd|version|",
        "CLIENT_ERROR bad data chunk|ERROR|VERSION 1.6.18|",
    ),
    "set, key of 250 bytes": ("set {longest} 0 0 1|x|", "STORED|"),
    "set, key with control characters": (
        "set other 0 0 1|x|set a\x08\t\x7f 0 0 15|a|delete other|get a\x08\t\x7f other|gets a\x08\t\x7f|",
        "STORED|STORED|VALUE a\x08\t\x7f 0 15|a|delete other|VALUE other 0 1|x|END|VALUE a\x08\t\x7f 0 15 CAS|a|"
        "delete other|END|",
    ),
    "get, key of 251 bytes": ("get {longest}k|", "CLIENT_ERROR bad command line format|"),
    "set, value too large: the data is dropped, and an old value is deleted": (
        "set big 0 0 1|x|set big 0 0 1048576|{huge}|get big|",
        "STORED|SERVER_ERROR object too large for cache|END|",
    ),
    "add, replace, append, prepend, cas, value too large: the old value stays": (
        "set a 0 0 1|x|add a 0 0 1048576|{huge}|replace a 0 0 1048576|{huge}|append a 0 0 1048576|{huge}|"
        "prepend a 0 0 1048576|{huge}|cas a 0 0 1048576 1|{huge}|get a|",
        "STORED" + 5 * "|SERVER_ERROR object too large for cache" + "|VALUE a 0 1|x|END|",
    ),
    "ms, value too large": (
        "ms a 1|x|ms a 1048576 ME|{huge}|ms a 1048576 C5|{huge}|mg a v|ms a 1048576|{huge}|mg a v|",
        "HD" + 2 * "|SERVER_ERROR object too large for cache" + "|VA 1|x|SERVER_ERROR object too large for cache|EN|",
    ),
    "append, result too large": (
        "set a 0 0 1|x|append a 0 0 1048575|{huge-1}|ms a 1048575 MP|{huge-1}|mg a s|",
        "STORED|NOT_STORED|NS|HD s1|",
    ),
    "largest flags": ("set f 4294967295 0 1|x|get f|", "STORED|VALUE f 4294967295 1|x|END|"),
    "flags over 32 bits": ("set f 4294967296 0 1|x|get f|", "STORED|VALUE f 0 1|x|END|"),
    "negative expiry: stored, but gone at once": ("set e 0 -1 1|x|get e|", "STORED|END|"),
    "2592000 s is relative": ("set e 0 2592000 1|x|get e|", "STORED|VALUE e 0 1|x|END|"),
    "2592001 is a Unix time, long past": ("set e 0 2592001 1|x|get e|", "STORED|END|"),
    "add, replace, append, prepend": (
        "replace q 0 0 1|x|append q 0 0 1|x|prepend q 0 0 1|x|add q 0 0 1|x|add q 0 0 1|y|append q 0 0 1|y|"
        "prepend q 0 0 1|w|get q|replace q 0 0 1|z|get q|",
        "NOT_STORED|NOT_STORED|NOT_STORED|STORED|NOT_STORED|STORED|STORED|VALUE q 0 3|wxy|END|STORED|"
        "VALUE q 0 1|z|END|",
    ),
    "append keeps flags": ("set q 5 60 1|x|append q 9 0 1|y|get q|mg q t|", "STORED|STORED|VALUE q 5 2|xy|END|HD t60|"),
    "cas": (
        "cas nokey 0 0 1 1|x|set q 0 0 1|x|cas q 0 0 1 1|x|gets q|",
        "NOT_FOUND|STORED|EXISTS|VALUE q 0 1 CAS|x|END|",
    ),
    "incr, decr": (
        "set q 0 0 1|x|set n 3 0 1|5|incr n 1|get n|decr n 100|incr nokey 1|incr q 1|incr n x|incr n -1|",
        "STORED|STORED|6|VALUE n 3 1|6|END|0|NOT_FOUND|"
        "CLIENT_ERROR cannot increment or decrement non-numeric value|"
        "CLIENT_ERROR invalid numeric delta argument|CLIENT_ERROR invalid numeric delta argument|",
    ),
    "incr wraps at 2^64": ("set n 0 0 20|18446744073709551615|incr n 1|", "STORED|0|"),
    "incr of a number with spaces": ("set n 0 0 2|5 |incr n 1|get n|", "STORED|6|VALUE n 0 1|6|END|"),
    "incr of more than 64 bits": (
        "set n 0 0 20|18446744073709551616|incr n 1|",
        "STORED|CLIENT_ERROR cannot increment or decrement non-numeric value|",
    ),
    "incr keeps the expiry": ("set n 0 60 1|5|incr n 1|mg n t v|", "STORED|6|VA 1 t60|6|"),
    "touch, gat, gats": (
        "set q 0 0 2|xy|touch q 60|mg q t|touch nokey 60|gat 90 q nokey|mg q t|gats 60 q|gat 60|gat 0 q|mg q t|",
        "STORED|TOUCHED|HD t60|NOT_FOUND|VALUE q 0 2|xy|END|HD t90|VALUE q 0 2 CAS|xy|END|END|VALUE q 0 2|xy|"
        "END|HD t-1|",
    ),
    "touch a counter": (
        "set n 3 60 1|5|incr n 1|touch n 90|get n|mg n t|incr n 1|",
        "STORED|6|TOUCHED|VALUE n 3 1|6|END|HD t90|7|",
    ),
    "touch with an expiry in the past": ("set q 0 0 1|x|touch q -1|get q|", "STORED|TOUCHED|END|"),
    "gat with an expiry in the past returns the value once more": (
        "set q 0 0 1|x|gat -1 q q|get q|set q 0 0 1|x|gats 1000000000 q|get q|set q 0 0 1|x|mg q T-1 v|get q|",
        "STORED|VALUE q 0 1|x|END|END|STORED|VALUE q 0 1 CAS|x|END|END|STORED|VA 1|x|END|",
    ),
    "expiry in microseconds or with 19 digits": (
        "set q 0 1767000000000000 1|x|get q|ms q 1 T9223372036854775807|y|get q|touch q 1767000000000000|get q|"
        "set q 0 -1767000000000000 1|x|get q|",
        "STORED|VALUE q 0 1|x|END|HD|VALUE q 0 1|y|END|TOUCHED|VALUE q 0 1|y|END|STORED|END|",
    ),
    "expiry with 20 digits": (
        "set q 0 99999999999999999999 1|x|get q|",
        "CLIENT_ERROR bad command line format|END|",
    ),
    "touch without a number": ("touch q x|touch q|", "CLIENT_ERROR invalid exptime argument|ERROR|"),
    "delete": (
        "set q 0 0 1|x|delete q|delete q|delete q 0|delete q 5|",
        "STORED|DELETED|NOT_FOUND|NOT_FOUND|CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]|",
    ),
    "noreply; version answers all the same": (
        "set q 0 0 1 noreply|x|incr q 1 noreply|touch q 0 noreply|delete q noreply|version noreply|",
        "VERSION 1.6.18|",
    ),
    "verbosity": ("verbosity|verbosity 1|", "ERROR|OK|"),
    "flush_all": ("set q 0 0 1|x|flush_all|flush_all 0|flush_all noreply|get q|", "STORED|OK|OK|END|"),
    "a line that ends in LF only": ("get a\n", "END|"),
    "quit": ("set q 0 0 1|x|quit|get q|", "STORED|"),
    "meta commands": (
        "mn|mg x v|ms x 1 T60 F5|1|mg x v f t c k s|ms x 1 ME|2|ma x v|md x|md x|ma x|",
        "MN|EN|HD|VA 1 f5 t60 cCAS kx s1|1|NS|VA 1|2|HD|NF|NF|",
    ),
    "meta commands, modes of ms": (
        "ms y 1 MA|2|ms y 1 MR|3|ms y 1 C1|4|ms y 1|5|ms y 1 MP|6|ms y 1 MA|7|ms y 1 C1|8|mg y v|ms y 1 MX|9|",
        "NS|NS|NF|HD|HD|HD|EX|VA 3|657|CLIENT_ERROR invalid mode for ms M token|",
    ),
    "meta commands, arithmetic": (
        "ma n N0 J5 v t|ma n D2 v|ma n MD D10 v k O1|ma n MX|ma n C5|ma n q|md n C5|",
        "VA 1 t-1|5|VA 1|7|VA 1 kn O1|0|CLIENT_ERROR invalid mode for ma M token|EX|EX|",
    ),
    "meta commands, base64": (
        "ms eA== 1 T60 k b|1|mg eA== b k v|mg x k v|mg x b|",
        "HD keA== b|VA 1 keA== b|1|VA 1 kx|1|CLIENT_ERROR error decoding key|",
    ),
    "meta commands, quiet": (
        "mg x q|ms x 1 q|1|mg x q v|md x q|mg x k O5|mn|ma n q N0|ma n q N0 v|ma n v|",
        "VA 1|1|EN kx O5|MN|HD|VA 1|2|",
    ),
    "meta commands, hits and last use": (
        "ms x 1|1|mg x h l t|mg x h l t|set x 0 0 1|2|mg x h|get x|mg x h|touch x 60|mg x h|mg y h l|",
        "HD|HD h0 l0 t-1|HD h1 l0 t-1|STORED|HD h0|VALUE x 0 1|2|END|HD h1|TOUCHED|HD h1|EN|",
    ),
    "meta commands, expiry before and after": (
        "ms x 1 T60|1|mg x t T90|mg x T30 t|mg x t|",
        "HD|HD t60|HD t30|HD t30|",
    ),
    "meta commands, one client computes a missing value": (
        "mg x N30 v t|mg x N30 v|mg x v|get x|add x 0 0 1|1|ms x 1 T60|1|mg x N30 v t|",
        "VA 0 t30 W||VA 0 Z||VA 0 Z||VALUE x 0 0||END|NOT_STORED|HD|VA 1 t60|1|",
    ),
    "meta commands, one client renews a value before it expires": (
        "ms x 1 T20|1|mg x R20 v|mg x R30 v t|mg x R30 v|mg x|ms x 1|2|mg x R30 v|mg x T-1 R30|",
        "HD|VA 1|1|VA 1 t20 W|1|VA 1 Z|1|HD Z|HD|VA 1|2|HD W|",
    ),
    "meta commands, the time that is left counts where its flag stands": (
        "ms x 1|1|mg x R90 T60|mg x T60 R90|",
        "HD|HD|HD W|",
    ),
    "meta commands, one client replaces a stale value": (
        "ms x 1|1|md x I T30|get x|mg x v t|mg x v|touch x 60|mg x t|ms x 1|2|mg x v|md y I|",
        "HD|HD|VALUE x 0 1|1|END|VA 1 t30 X W|1|VA 1 Z X|1|TOUCHED|HD t60 Z X|HD|VA 1|2|NF|",
    ),
    "meta commands, a write that is too late is stale": (
        "ms x 1|1|ms x 1 I C1|2|mg x v|mg x v|md x I C1|ms y 1 I C1|3|",
        "HD|HD|VA 1 X W|2|VA 1 Z X|2|EX|NF|",
    ),
    "meta commands, writes after which a value is no longer stale": (
        "ms x 1|1|md x I|append x 0 0 1|2|mg x v|md x I|add x 0 0 1|1|mg x|replace x 0 0 1|3|mg x v|",
        "HD|HD|STORED|VA 2|12|HD|NOT_STORED|HD X W|STORED|VA 1|3|",
    ),
    "meta commands, errors": (
        "mg|mg x z|mg x v v|ms x|ms x a|ms x 1 Q|a|ms x 2|abcd|mn|",
        "ERROR|CLIENT_ERROR invalid flag|CLIENT_ERROR duplicate flag|CLIENT_ERROR bad command line format|"
        "CLIENT_ERROR bad command line format|CLIENT_ERROR invalid flag|CLIENT_ERROR bad data chunk|ERROR|MN|",
    ),
}
"""Test cases as (commands, expected replies). `|` stands for CRLF, and `CAS` for any CAS ID."""


@pytest.fixture(scope="module")
def cache() -> Iterator[Memcached]:
    with serving(store_limits=StoreLimits(value_bytes=2**20)) as cache:  # memcached's limit
        yield cache


def talk(cache: Memcached, commands: str, size: int = 10**9) -> str:
    """Sends commands in packets of `size` bytes, and returns the replies. Both use `|` for CRLF, as `REPLIES` does."""
    raw = commands.replace("|", "\r\n").replace("{longest}", "k" * 250).replace("{huge}", "x" * 2**20)
    raw = raw.replace("{huge-1}", "x" * (2**20 - 1)).encode()
    replies = cache.talk(*[raw[at : at + size] for at in range(0, len(raw), size)])
    return re.sub(r"(?<=[ c])\d{16,}", "CAS", replies.decode().replace("\r\n", "|"))


@pytest.mark.parametrize("case", REPLIES)
def test_replies_are_those_of_memcached(cache: Memcached, case: str) -> None:
    cache.clear()
    commands, expected = REPLIES[case]
    assert talk(cache, commands) == expected


@pytest.mark.parametrize(
    "line",
    [
        "set {longest}k 0 0 15",
        "set my key 0 0 15",
        "cas my other key 0 0 15 7",
        "set  0 0 15",
        "set a x 0 15",
        "set a 0 x 15",
        "set \0a 0 0 15",
        "set a 0 0 15 too many words",
        "ms {longest}k 15 T0",
        "ms my key 15 T0",
        "ms  15",
        "ms a 15 Tx",
    ],
)
def test_value_of_a_refused_command_does_not_run_as_commands(cache: Memcached, line: str) -> None:
    cache.clear()
    replies = talk(cache, f"set other 0 0 1|x|{line}|a|delete other|get other|").split("|")
    assert (replies[0], replies[2:]) == ("STORED", ["VALUE other 0 1", "x", "END", ""])
    assert replies[1] in {
        "ERROR",
        "CLIENT_ERROR bad command line format",
        "CLIENT_ERROR bad token in command line format",
        "CLIENT_ERROR invalid flag",
    }


@pytest.mark.parametrize("size", [1, 7])
def test_commands_may_arrive_in_several_packets(cache: Memcached, size: int) -> None:
    cache.clear()
    commands, expected = REPLIES["meta commands, modes of ms"]
    assert talk(cache, commands, size) == expected


def test_counter_that_is_below_zero_over_http_loses_nothing(cache: Memcached) -> None:
    cache.clear()
    cache.store.counters.add(b"n", -5)
    assert talk(cache, "incr n 2|decr n 1|get n|") == "0|0|VALUE n 0 2|-3|END|"


@pytest.mark.parametrize(
    "start", [b"set q 0 0 1\r\n5\r\n", b"set q 0 60 1\r\n5\r\n", b"set q 0 0 1\r\n5\r\nincr q 1\r\n"]
)
def test_cas_id_stays_if_only_the_expiry_changes(cache: Memcached, start: bytes) -> None:
    cache.clear()
    cache.talk(start)

    def cas() -> bytes:
        return cache.talk(b"mg q c\r\n")

    first = cas()
    for command in (b"touch q 60", b"gat 0 q", b"mg q T30", b"gats 90 q", b"touch q 30"):
        cache.talk(command + b"\r\n")
        assert cas() == first
    cache.talk(b"incr q 1\r\n")
    second = cas()
    cache.talk(b"touch q 10\r\n")
    assert cas() == second != first


def test_cas_id_is_no_negative_number_for_clients_that_read_it_as_a_signed_one() -> None:
    assert cas_id(Entry(1, 2**64 - 1, b"")) == 2**63 - 2
