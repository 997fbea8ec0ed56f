"""Which operations wait for a long transaction of another thread."""

import threading

import pytest

from gossip.keyspace.isolation import KeyLocks


@pytest.mark.parametrize(
    ("is_read_only", "wait", "passes"),
    [(True, KeyLocks.wait_to_read, True), (True, KeyLocks.wait_for, False), (False, KeyLocks.wait_to_read, False)],
    ids=["read during a long read", "write during a long read", "read during a long write"],
)
def test_only_reads_pass_a_long_read(is_read_only, wait, passes) -> None:
    locks, passed = KeyLocks(threading.RLock()), threading.Event()

    def operate() -> None:
        with locks.mutex:
            wait(locks, [b"key"])
        passed.set()

    with locks.lock_long([b"key"], is_read_only):
        threading.Thread(target=operate, daemon=True).start()
        assert passed.wait(30 if passes else 0.02) == passes
    assert passed.wait(30)
