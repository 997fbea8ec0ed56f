"""`python -m tests.simulation.lives SEED` prints a life's history. `FIRST-LAST` prints the lives that fail a check."""

import argparse
import gc
import sys
import time
from multiprocessing import Pool

from tests.simulation.lives.life import Life


def verdict(seed):
    violation = Life(seed).run()
    return violation and f"seed {seed}: {violation}"


def speed_up():
    gc.freeze()
    gc.set_threshold(50_000)
    time.sleep = lambda _: None  # the store yields between batches, which only takes time with one real thread


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.lives", description=__doc__)
    parser.add_argument("seeds", help="one seed, such as 7, or a range, such as 0-999")
    first, _, last = parser.parse_args().seeds.partition("-")
    if not last:
        life = Life(int(first))
        violation = life.run()
        print(*life.history, sep="\n")
        return 1 if violation else 0
    seeds, failures = range(int(first), int(last) + 1), 0
    with Pool(initializer=speed_up) as pool:
        for line in filter(None, pool.imap(verdict, seeds, chunksize=5)):
            failures += 1
            print(line, flush=True)
    print(f"{len(seeds) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
