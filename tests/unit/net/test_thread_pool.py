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


def test_limited_pool_that_has_shrunk_grows_again_up_to_its_maximum(monkeypatch):
    def run_at_once(count):
        go_on, started = threading.Event(), []
        for _ in range(count):
            pool.submit(lambda: started.append(threading.current_thread()) or go_on.wait(30))
        wait_until(lambda: len(started) >= 5)
        go_on.set()
        wait_until(lambda: len(started) == count)
        wait_until(lambda: sum(thread.is_alive() for thread in {*started}) <= 1)
        return len({*started})

    monkeypatch.setattr("gossip.net.thread_pool._LIMITED_SECONDS", 3600)
    monkeypatch.setattr("gossip.net.thread_pool._IDLE_SECONDS", 0.05)
    pool = ThreadPool("test", count_spare=lambda: 4, max_threads=lambda: 5)
    pool.start()
    assert [run_at_once(8), run_at_once(8)] == [5, 5]
    pool.close()
