"""The keys and values of the workloads, modelled on a session store.

Keys come in random order. Each write of a key has the same length, so reads can check the length of each reply.
"""

import itertools
import random
from collections.abc import Iterator

KEY_COUNT = 1000
MAX_TOTAL_BYTES = 4_000_000
"""Large values get fewer keys, so that they are written quickly and fill no map."""
VALUE_BYTES = 300
TTL_SECONDS = 3600
"""Longer than any benchmark, so that no read misses and no expiry adds CPU time."""
LISTED_PREFIX = "cart/"
INCREMENTS_PER_KEY, COUNTERS = 10, 100

type Batch = dict[str, bytes]

serial_numbers = itertools.count()


def items(value_bytes: int = VALUE_BYTES, count: int | None = None) -> Batch:
    """Returns keys with values of random text, which are the same for the same arguments."""
    rng = random.Random(1)
    count = count or max(1, min(KEY_COUNT, MAX_TOTAL_BYTES // value_bytes))
    numbers = rng.sample(range(count), count)
    return {f"session:{number:08}": rng.randbytes(value_bytes // 2).hex().encode() for number in numbers}


def listed() -> Batch:
    """Returns the ten values that a listing finds."""
    return {f"{LISTED_PREFIX}{number}": b"v" * VALUE_BYTES for number in range(10)}


def split(values: Batch, keys: int) -> list[Batch]:
    """Returns the values in batches of so many keys."""
    return [*map(dict, itertools.batched(values.items(), keys, strict=False))]


def batches(keys: int) -> list[Batch]:
    """Returns the default `items` in batches of so many keys, which must divide their number."""
    return split(items(), keys)


def changed(value: bytes) -> bytes:
    """Returns a value with new first bytes, because a write of the bytes that a key has would only be a renewal."""
    return b"%012d%b" % (next(serial_numbers), value[12:])


def new_key() -> str:
    """Returns a key that no request has used before."""
    return f"job:{next(serial_numbers):012}"


def counter_keys() -> Iterator[str]:
    """Yields the keys of `COUNTERS` counters in turn, so that concurrent requests have different keys.

    One in `INCREMENTS_PER_KEY` keys is new. A fixed set of keys would give the faster of two versions a smaller share
    of new keys.
    """
    series = next(serial_numbers)
    for turn in itertools.count():
        for slot in range(COUNTERS):
            yield f"count:{series}:{slot}:{(turn + slot) // INCREMENTS_PER_KEY}"
