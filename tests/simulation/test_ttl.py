"""TTL changes that race with other commands on several stores end as they would in Redis."""

import itertools

import pytest

from tests.unit.store.retention.ttl_cluster import (
    BEGINNINGS,
    DEL,
    INCR,
    PERSIST,
    TTL_CHANGES,
    WRITES,
    Stores,
    assert_lasts_until_its_expiry,
    in_redis,
    run,
)


@pytest.mark.parametrize("beginning", BEGINNINGS)
def test_race_with_a_ttl_change_ends_as_in_redis_in_either_order(beginning: str) -> None:
    before = in_redis(None, *BEGINNINGS[beginning])
    for seed, (change, other) in enumerate(itertools.product(TTL_CHANGES, TTL_CHANGES + WRITES)):
        stores = Stores(seed)
        stores.run_in_turn(*BEGINNINGS[beginning])
        stores.move_to(1)
        run(stores.b, other)
        stores.move_to(2)  # time advances, so a TTL change that took a new timestamp would wrongly win
        run(stores.a, change)
        stores.converge()
        (after,) = stores.states()
        assert after in (in_redis(before, change, other), in_redis(before, other, change)), (change, other)
        assert_lasts_until_its_expiry(stores, after)


def test_random_commands_and_races_end_as_in_redis(is_full_run: bool) -> None:
    seeds = range(100 if is_full_run else 20)
    for seed in seeds:
        stores, expected, now = Stores(seed), None, 0
        rng = stores.rng
        for _ in range(40):
            now += rng.choice([0, 0, 1, 3, 40])
            stores.move_to(now, sweep=rng.random() < 0.5)
            if expected and 0 < expected[1] <= now:
                expected = None
            change = rng.choice([("EXPIRE", now + rng.choice([1, 2, 5, 60]))] * 4 + [PERSIST])
            expiry = now + rng.choice([1, 5, 60])
            other = rng.choice([INCR] * 6 + [DEL, ("SET", 7), ("SETEX", expiry), ("PUT", expiry), ("EXPIRE", expiry)])
            commands = rng.choice([[change], [other], [change, other]])
            for store, command in zip(rng.sample(stores.all, 2), commands, strict=False):
                run(store, command)
            stores.converge()
            (after,) = stores.states()
            assert after in (in_redis(expected, *commands), in_redis(expected, *commands[::-1])), (seed, commands)
            expected = after


@pytest.mark.parametrize("expiries", [[600], [600, 601, 599, 0, 700]], ids=["equal", "any"])
def test_no_increment_is_lost_beside_ttl_changes_with_delayed_delivery(expiries: list[int], seed: int) -> None:
    stores = Stores(seed)
    rng, on_the_way = stores.rng, []
    for _ in range(601):
        store = rng.choice(stores.all)
        run(store, INCR, ("EXPIRE", expiry) if (expiry := rng.choice(expiries)) else PERSIST)
        on_the_way += [(rng.choice(stores.all), item) for item in store.items()]
        while len(on_the_way) > 30:
            target, item = on_the_way.pop(rng.randrange(len(on_the_way)))
            target.merge([item])
    stores.converge()
    stores.run_in_turn(("EXPIRE", 600))
    assert_lasts_until_its_expiry(stores, (b"601", 600))
