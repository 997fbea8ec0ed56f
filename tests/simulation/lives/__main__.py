"""`python -m tests.simulation.lives SEED` prints a life's history. `FIRST-LAST` prints the lives that fail a check."""

import argparse
import gc
import sys
import time
from collections import Counter
from functools import partial
from multiprocessing import Pool

from tests.simulation.lives.excuses import report
from tests.simulation.lives.life import Life
from tests.simulation.lives.planted import FAULTS


def verdict(users_roam, seed):
    life = Life(seed, users_roam)
    violation = life.run()
    return violation and f"seed {seed}: {violation}", life.excuses


def prepare(fault):
    if fault:
        FAULTS[fault](setattr)
    gc.freeze()
    gc.set_threshold(50_000)
    time.sleep = lambda _: None  # the store yields between batches, which only takes time with one real thread


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.lives", description=__doc__)
    parser.add_argument("seeds", help="one seed, such as 7, or a range, such as 0-999")
    parser.add_argument("--fault", choices=FAULTS, help="plant this fault in the product")
    parser.add_argument("--no-roaming", action="store_true", help="let users use only the keys that their pod has")
    options = parser.parse_args()
    first, _, last = options.seeds.partition("-")
    if not last:
        prepare(options.fault)
        life = Life(int(first), not options.no_roaming)
        violation = life.run()
        print(*life.history, sep="\n")
        return 1 if violation else 0
    seeds, failures, excuses = range(int(first), int(last) + 1), 0, Counter()
    with Pool(initializer=prepare, initargs=[options.fault]) as pool:
        for line, used in pool.imap(partial(verdict, not options.no_roaming), seeds, chunksize=5):
            excuses.update(used)
            if line:
                failures += 1
                print(line, flush=True)
    print(report(excuses))
    print(f"{len(seeds) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
