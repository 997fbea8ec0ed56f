"""An event loop wakes other threads once, when its turn ends."""

import threading

from gossip.net.polling import taking_turns, wake_after_turn


def test_wake_ups_wait_for_the_end_of_the_turn_on_an_event_loop_only():
    woken = []

    def wake():
        woken.append(threading.current_thread().name)

    with taking_turns() as end_turn:
        wake_after_turn(wake)
        wake_after_turn(wake)
        worker = threading.Thread(target=wake_after_turn, args=(wake,), name="worker")
        worker.start()
        worker.join()
        assert woken == ["worker"]
        end_turn()
        end_turn()
        assert len(woken) == 2
        wake_after_turn(wake)
    assert len(woken) == 3
    wake_after_turn(wake)
    assert len(woken) == 4
