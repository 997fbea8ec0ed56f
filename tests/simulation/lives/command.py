"""What the commands of both kinds of lives share.

The workers' functions can't be in a `__main__.py`, because `multiprocessing` doesn't import that in a new process.
"""

import argparse
import gc
import os
import re
import time
import traceback
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial


def parser_for(package, description, scripts, faults):
    parser = argparse.ArgumentParser(prog=f"python -m {package}", description=description, allow_abbrev=False)
    parser.add_argument("seeds", type=_parse_seeds, help="one seed, such as 7, or a range, such as 0-999")
    parser.add_argument("--script", choices=scripts, metavar="NAME", help="take the events from this script")
    parser.add_argument("--fault", choices=faults, metavar="NAME", help="plant this fault in the product")
    parser.add_argument("--jobs", type=int, help="number of processes for a range; by default one for each CPU")
    return parser


def _parse_seeds(text):
    """Returns a number or a range."""
    match = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    if not match or int(match[2] or match[1]) < int(match[1]):
        raise argparse.ArgumentTypeError(f"{text!r} is neither a seed nor a range from a lower to a higher seed")
    return range(int(match[1]), int(match[2]) + 1) if match[2] else int(match[1])


def replay_command(package, seed, **options):
    """Returns the command that prints the history of a life. An option is a name, True for a flag, or false."""
    hash_seed = os.environ.get("PYTHONHASHSEED")  # the order of sets influences eviction
    words = [f"--{name}" if value is True else f"--{name}={value}" for name, value in options.items() if value]
    return " ".join([f"PYTHONHASHSEED={hash_seed}"] * bool(hash_seed) + ["python -m", package, str(seed), *words])


def report(lives_by_excuse, excuses):
    """Returns a table of the number of lives that have used each excuse."""
    rows = (f"{lives_by_excuse[each]:5}  {each.name.lower().replace('_', ' ')}" for each in excuses)
    return "\n".join(["lives  excuse", *rows])


def run(options, new_life, plant, replay, excuses):
    """Runs the lives of a command line. Returns the exit status.

    `new_life` and `replay` get a seed. `plant` is the function of a planted fault, or None.
    """
    if isinstance(options.seeds, int):
        _prepare(plant)
        life = new_life(options.seeds)
        try:
            return 1 if life.run() else 0
        finally:
            print(*life.history, sep="\n")
    failures, lives_by_excuse = 0, Counter()
    with ProcessPoolExecutor(options.jobs, initializer=_prepare, initargs=[plant]) as pool:
        outcomes = pool.map(partial(_outcome, new_life), options.seeds)
        for seed, (failure, used) in zip(options.seeds, outcomes, strict=True):
            lives_by_excuse.update(used)
            if failure:
                failures += 1
                print(f"{replay(seed)}  # {failure}", flush=True)
    print(report(lives_by_excuse, excuses))
    print(f"{len(options.seeds) - failures} passed, {failures} failed")
    return 1 if failures else 0


def _prepare(plant):
    if plant:
        plant(setattr)
    gc.freeze()
    gc.set_threshold(50_000)
    time.sleep = lambda _: None  # the store yields between batches, which only takes time with one real thread


def _outcome(new_life, seed):
    """Returns why a life has failed, or "", and its excuses."""
    life = new_life(seed)
    try:
        return str(life.run() or ""), life.excuses
    except Exception as error:
        return traceback.format_exception_only(error)[-1].strip(), life.excuses
    finally:
        gc.collect()  # a life has cycles, and many lives would hold gigabytes
