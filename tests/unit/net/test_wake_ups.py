"""A thread that defers its wake-ups sends each of them once."""

import threading

from gossip.net.wake_ups import defer_wake_ups, send_wake_ups, wake_soon


def test_wake_ups_wait_only_on_the_thread_that_defers_them():
    woken = []

    def wake():
        woken.append(threading.current_thread().name)

    defer_wake_ups()
    wake_soon(wake)
    wake_soon(wake)
    other = threading.Thread(target=wake_soon, args=(wake,), name="other")
    other.start()
    other.join()
    before = [*woken]
    send_wake_ups()
    send_wake_ups()
    assert (before, len(woken)) == (["other"], 2)
    wake_soon(wake)
    assert len(woken) == 3
