"""The client's pool of idle connections."""

from gossip.client.pool import Pool


class IdleConnection:
    def __init__(self, is_open=True, during_check=()):
        """`during_check` has the calls that other threads make during the first check of the connection."""
        self._is_open, self._during_check = is_open, [*during_check]
        self.is_closed = False

    @property
    def is_open(self):
        while self._during_check:
            self._during_check.pop()()
        return self._is_open

    def close(self):
        self.is_closed = True


def test_two_idle_connections_are_enough_for_two_threads():
    """A thread that got none would open a further connection, and the client would exceed its limit."""
    pool, taken = Pool(), []

    def take():
        taken.append(pool.take_idle())

    oldest, newest = IdleConnection(during_check=[take]), IdleConnection()
    pool.put_back(oldest)
    pool.put_back(newest)
    take()
    assert set(taken) == {oldest, newest}


def test_oldest_connection_is_discarded_once_the_node_has_closed_it():
    pool, oldest, newest = Pool(), IdleConnection(is_open=False), IdleConnection()
    pool.put_back(oldest)
    pool.put_back(newest)
    assert (pool.take_idle(), oldest.is_closed, pool.take_idle()) == (newest, True, None)
