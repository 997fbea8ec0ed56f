"""A pool at its maximum."""

import threading

from gossip.net.thread_pool import ThreadPool
from tests.support.nodes import wait_until


def test_jobs_beyond_the_maximum_wait_and_the_warning_names_memory(caplog):
    pool, go_on, started = ThreadPool("test", max_threads=lambda: 3), threading.Event(), []
    pool.start()
    for _ in range(5):
        pool.submit(lambda: started.append(threading.current_thread()) or go_on.wait(30))
    wait_until(lambda: len(started) == 3)
    assert pool.is_exhausted
    go_on.set()
    wait_until(lambda: len(started) == 5)
    pool.close()
    assert len({*started}) == 3
    assert {record.remedy for record in caplog.records} == {
        "make the clients' pools smaller, or raise the memory limit"
    }
