"""`python -m tests.simulation.flag_lives SEED` prints a life's history. `FIRST-LAST` prints the lives that fail."""

import argparse
import gc
import sys
import time
from collections import Counter
from functools import partial
from multiprocessing import Pool

from tests.simulation.flag_lives.checks import Excuse
from tests.simulation.flag_lives.life import FlagLife
from tests.simulation.lives.excuses import report


def verdict(is_generated, seed):
    life = FlagLife(seed, is_generated)
    violation = life.run()
    return violation and f"seed {seed}: {violation}", life.excuses


def prepare():
    gc.freeze()
    gc.set_threshold(50_000)
    time.sleep = lambda _: None  # the store yields between batches, which only takes time with one real thread


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.flag_lives", description=__doc__)
    parser.add_argument("seeds", help="one seed, such as 7, or a range, such as 0-999")
    parser.add_argument("--generated", action="store_true", help="give each version a ConfigMap of its own")
    options = parser.parse_args()
    first, _, last = options.seeds.partition("-")
    if not last:
        prepare()
        life = FlagLife(int(first), options.generated)
        violation = life.run()
        print(*life.history, sep="\n")
        return 1 if violation else 0
    seeds, failures, excuses = range(int(first), int(last) + 1), 0, Counter()
    with Pool(initializer=prepare) as pool:
        for line, used in pool.imap(partial(verdict, options.generated), seeds, chunksize=5):
            excuses.update(used)
            if line:
                failures += 1
                print(line, flush=True)
    print(report(excuses, Excuse))
    print(f"{len(seeds) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
