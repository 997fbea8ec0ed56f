import threading

import pytest

from gossip.net.errors import Overloaded
from gossip.net.limits import MemoryBudget, MemoryBudgets
from tests.support.nodes import wait_until


class Reservation(threading.Thread):
    """A thread that has begun to wait for memory."""

    def __init__(self, budget: MemoryBudget, count: int, seconds: float = 10) -> None:
        super().__init__(daemon=True)
        self._budget = budget
        self._request = (count, seconds)
        self.status = 0
        """200 once the memory is reserved, or the status of the error."""
        self.start()
        wait_until(lambda: self.status or budget.waiting)

    def run(self) -> None:
        try:
            self._budget.acquire(*self._request)
        except Overloaded:
            self.status = 503
        else:
            self.status = 200


def test_reservation_beyond_the_budget_is_refused() -> None:
    budget = MemoryBudget(100)
    budget.acquire(60, 0)
    budget.acquire(40, 0)
    with pytest.raises(Overloaded, match="too many large requests"):
        budget.acquire(1, 0.01)
    budget.release(40)
    budget.acquire(40, 0)


def test_reservation_waits_for_released_memory() -> None:
    budget = MemoryBudget(100)
    budget.acquire(80, 0)
    waiting = Reservation(budget, 50)
    assert waiting.status == 0
    budget.release(80)
    wait_until(lambda: waiting.status == 200)


def test_reservation_larger_than_the_budget_excludes_all_others() -> None:
    budget = MemoryBudget(100)
    budget.acquire(500, 0)
    with pytest.raises(Overloaded):
        budget.acquire(1, 0)
    budget.release(500)
    budget.acquire(1, 0)
    with pytest.raises(Overloaded):
        budget.acquire(500, 0)


def test_small_reservations_do_not_overtake_a_large_one() -> None:
    budget = MemoryBudget(100)
    budget.acquire(50, 0)
    large = Reservation(budget, 100)
    with pytest.raises(Overloaded):
        budget.acquire(50, 0.01)
    budget.release(50)
    wait_until(lambda: large.status == 200)


@pytest.mark.slow
def test_reservation_that_times_out_lets_the_next_one_pass() -> None:
    budget = MemoryBudget(100)
    budget.acquire(50, 0)
    large = Reservation(budget, 100, seconds=0.2)
    budget.acquire(50, 10)
    wait_until(lambda: large.status == 503)


def test_one_client_cannot_use_the_whole_budget() -> None:
    budgets = MemoryBudgets(100, per_client=40)
    first, second = budgets.for_client(("10.0.0.1", 1000)), budgets.for_client(("10.0.0.1", 1001))
    other = budgets.for_client(("10.0.0.2", 1000))
    first.acquire(30, 0)
    with pytest.raises(Overloaded):
        second.acquire(30, 0.01)
    other.acquire(40, 0)
    first.release(30)
    second.acquire(30, 0)


def test_refused_reservation_does_not_reduce_the_clients_quota() -> None:
    budgets = MemoryBudgets(100, per_client=60)
    one, other = budgets.for_client(("10.0.0.1", 1000)), budgets.for_client(("10.0.0.2", 1000))
    one.acquire(60, 0)
    with pytest.raises(Overloaded):
        other.acquire(60, 0.01)
    one.release(60)
    other.acquire(60, 0)
