"""Three nodes with default settings answer as one Redis does.

`DIFFERENTIAL_SEED` is the first seed (default 0), and `DIFFERENTIAL_SCALE` multiplies the number of sequences and races
(default 1; with 0, one seed runs). `conftest.py` shows how to test another checkout, or the test itself.

The known differences from Redis, which `docs/reference/redis.md` lists too:

1. A value over 1 MiB gets one error, and changes nothing (`comparison._for_redis`). TTLs are capped at 31 years.
2. `INCRBYFLOAT` and `HINCRBYFLOAT` add exact decimal numbers, and the scans of collections return everything at once.
   So only short fractions and small collections are compared (`forms.py`).
3. Redis spells a score from 1e17 to 4e18 without an exponent in the `ZSCAN` of a small sorted set, and only there.

The races here are those of plain writes, as in a fallback or with a number as the wait setting. They are decided key by
key. If two TTL changes race and one has a condition (`NX`, `XX`, `GT`, `LT`), each is decided by its own pod's copy,
and one of them wins (`_is_conditional_ttl_race`). `tests/integration/atomic` has the races with the default.
"""

import math
import os
import random
from collections.abc import Iterator, Sequence

import pytest

from gossip.frontends.redis.commands.key_commands import KEY_COMMANDS
from tests.compat.redis import forms
from tests.compat.redis.comparison import describe, find_difference, shrink
from tests.compat.redis.races import Race, Round
from tests.compat.redis.sequences import KINDS, PODS, Command, Generator, Key, Step
from tests.support.gate import Gate
from tests.support.resp import Servers

FIRST_SEED = int(os.environ.get("DIFFERENTIAL_SEED", "0"))
SCALE = float(os.environ.get("DIFFERENTIAL_SCALE", "1"))

SETUPS = {
    "absent": [],
    "deleted": ["INCR {key}", "DEL {key}"],
    "text": ["SET {key} old"],
    "text_with_ttl": ["SET {key} old EXAT {at}"],
    "number": ["SET {key} 100"],
    "number_with_ttl": ["SET {key} 100 EXAT {at}"],
    "counter": ["INCRBY {key} 100", "INCRBY {key} 200", "INCRBY {key} 400"],
    "counter_with_ttl": ["INCRBY {key} 100", "EXPIREAT {key} {at}", "INCRBY {key} 200", "INCRBY {key} 400"],
}
WRITES = [
    "SET {key} {pod}000",
    "SETEX {key} 4{pod}000 {pod}0000",
    "MSET {key} new{pod} {key}:{pod} other",
    "DEL {key}",
    "EXPIRE {key} -1",
    "INCR {key}",
    "INCRBY {key} {pod}0",
]
TTL_CHANGES = [
    "EXPIRE {key} 3{pod}000",
    "EXPIRE {key} 1{pod}000",
    "EXPIREAT {key} {at}",
    "PERSIST {key}",
    "GETEX {key} EX {pod}000",
    "GETEX {key} PERSIST",
]
CONDITIONAL_TTL_CHANGES = [
    "EXPIRE {key} 5{pod}000 NX",
    "EXPIRE {key} 6{pod}000 XX",
    "EXPIRE {key} 7{pod}000 GT",
    "EXPIRE {key} {pod}5000 LT",
]
MAX_SHOWN = 30


def seeds(default_count: int) -> range:
    return range(FIRST_SEED, FIRST_SEED + max(1, round(default_count * SCALE)))


def sequence_count(full_count: int, is_full_run: bool) -> int:
    return full_count if is_full_run else math.ceil(full_count / 3)


@pytest.mark.parametrize("kind", KINDS)
def test_sequences_give_the_replies_and_the_state_of_redis(
    servers: Servers, reference: Servers, kind: str, is_full_run: bool
) -> None:
    generate, full_count = KINDS[kind]
    for seed in seeds(sequence_count(full_count, is_full_run)):
        _compare(seed, [*generate(Generator(seed))], servers, reference)


@pytest.mark.parametrize("setup", forms.SETUPS)
def test_each_form_treats_each_type_as_redis_does(servers: Servers, reference: Servers, setup: str) -> None:
    for seed in seeds(1):
        _compare(seed, [*Generator(seed).every_form(forms.SETUPS[setup])], servers, reference)


def test_value_that_another_pod_has_read_stays_flushed(servers: Servers, reference: Servers) -> None:
    steps = []
    for key in (Key(f"k{number}") for number in range(20)):
        commands = (1, "SETEX", key, "900", "x"), (0, "GET", key), (2, "FLUSHALL"), (2, "INCR", key), (0, "GET", key)
        steps += [Command(pod, len(steps) + index, tuple(args)) for index, (pod, *args) in enumerate(commands)]
    _compare(FIRST_SEED, steps, servers, reference)


_MEMORY_STEPS = [
    Command(0, number, ("MEMORY", "USAGE", *args))
    for number, args in enumerate([(), (Key("absent"),), (Key("absent"), "SAMPLES", "5"), (Key("absent"), "SAMPLES")])
]
"""The forms of MEMORY that can be compared. The size of a key differs from Redis', so no generated sequence has it."""


def test_memory_usage_of_a_missing_key(servers: Servers, reference: Servers) -> None:
    _compare(FIRST_SEED, _MEMORY_STEPS, servers, reference)


def test_default_run_sends_every_data_command() -> None:
    sequences = [
        generate(Generator(seed))
        for generate, full_count in KINDS.values()
        for seed in range(sequence_count(full_count, is_full_run=False))
    ]
    steps = [step for sequence in (*sequences, Generator(0).every_form([]), _MEMORY_STEPS) for step in sequence]
    sent = {step.args[0].upper().encode() for step in steps if isinstance(step, Command)}
    assert {*KEY_COMMANDS} - sent == {b"DELEX"}, "which `test_comparisons.py` compares with Redis 8"


def _compare(seed: int, steps: Sequence[Step], servers: Servers, reference: Servers) -> None:
    if difference := find_difference(steps, servers, reference):
        steps, difference = shrink(steps, difference, servers, reference)
        pytest.fail(f"DIFFERENTIAL_SEED={seed} DIFFERENTIAL_SCALE=0\n{describe(steps)}\n{difference}", pytrace=False)


@pytest.mark.ordinary_cases("absent", "text_with_ttl", "counter")
@pytest.mark.parametrize("setup", SETUPS)
def test_race_ends_as_one_order_does_in_redis(
    plain_servers: Servers, gate: Gate, reference: Servers, setup: str
) -> None:
    for seed in seeds(1):
        chance = random.Random(seed)
        failures = [
            line
            for races in _rounds()
            for line in _race(SETUPS[setup], races, chance.sample(PODS, 3), plain_servers, gate, reference)
        ]
        if failures:
            head = [f"DIFFERENTIAL_SEED={seed} DIFFERENTIAL_SCALE=0", f"{len(failures)} races after {SETUPS[setup]}:"]
            pytest.fail("\n".join(head + failures[:MAX_SHOWN]), pytrace=False)


def _rounds() -> Iterator[list[Race]]:
    """Yields rounds of races that cover all ordered pairs of commands.

    FLUSHDB changes every key, so a pod that sends it sends no other command in that round.
    """
    commands = [*WRITES, *TTL_CHANGES, *CONDITIONAL_TTL_CHANGES]
    for first in [*commands, "FLUSHDB"]:
        yield [Race(first, second) for second in commands]
    yield [Race(first, "FLUSHDB") for first in commands]
    yield [Race("FLUSHDB", "FLUSHDB")]


def _race(
    setup: Sequence[str], races: Sequence[Race], pods: Sequence[int], servers: Servers, gate: Gate, reference: Servers
) -> Iterator[str]:
    """Runs the races twice, so that each pod writes first once. Yields a line for each race that ends wrong."""
    model = Round(setup, races)
    orders = zip(model.in_order(reference, 0, 1), model.in_order(reference, 1, 0), strict=True)
    alone = zip(model.in_order(reference, 0), model.in_order(reference, 1), strict=True)
    allowed = [
        {*ordered, *(single if _is_conditional_ttl_race(race) else ())}
        for race, ordered, single in zip(races, orders, alone, strict=True)
    ]
    for sides in (0, 1), (1, 0):
        states = Round(setup, races).concurrently(servers, gate, pods, *sides)
        yield from (
            f"pod {pods[0]}: {race.first.format(key='k', pod=1, at='T')} | "
            f"pod {pods[1]}: {race.second.format(key='k', pod=2, at='T')} "
            f"(pod {pods[sides[0]]} first) gives {' and '.join(str(tuple(state)) for state in {*found})}, "
            f"not {' or '.join(str(tuple(state)) for state in expected_reply)}"
            for race, expected_reply, *found in zip(races, allowed, *states, strict=True)
            if len({*found}) > 1 or found[0] not in expected_reply
        )


def _is_conditional_ttl_race(race: Race) -> bool:
    return {*race} <= {*TTL_CHANGES, *CONDITIONAL_TTL_CHANGES} and not {*race} <= {*TTL_CHANGES}
