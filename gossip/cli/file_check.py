"""`import --check FILE`: reads a file with a node's own parsers, and with the limits that the environment sets."""

import os
from argparse import Namespace
from collections.abc import Iterable, Sequence

from gossip.cli import DONE, FAILED, NEGATIVE, WrongUsage, fail, warn, write_line
from gossip.cli.export_file import Batch, DamagedFile
from gossip.cli.progress import count_keys
from gossip.cli.seed_file import SeedSource, read_seed_file
from gossip.cli.transfer import input_name, open_input, refuse_seed_options
from gossip.config.settings import SettingError, Settings, load_settings
from gossip.frontends.http.transfer import parse_records
from gossip.net.http.response import HttpError
from gossip.seeds.guard import explain_refusal_without_map
from gossip.seeds.reader import seeded_store
from gossip.store.errors import StoreFull
from gossip.store.layer import store_limits
from gossip.store.store import Store


def run_file_check(args: Namespace) -> int:
    """Prints what the file is, or its first error, and returns the exit status. Raises WrongUsage.

    `--prune` defaults to MANAGED_PREFIXES, and for a seed file, `--seed-prefix` defaults to SEED_PREFIX.
    """
    name = input_name(args.file)
    try:
        settings = load_settings({"seed_prefix": args.seed_prefix}, os.environ)
        store, prefixes = Store(0, limits=store_limits(settings)), args.prune or settings.managed_prefixes
        with open_input(args.file, bool(settings.seed_prefix)) as content:
            if isinstance(content, SeedSource):
                verdict = f"a valid seed file with {count_keys(_check_seeds(content, settings, name, prefixes))}"
            else:
                refuse_seed_options(args)
                verdict = f"a valid export with {count_keys(_check_export(content, store))}"
    except SettingError as error:
        raise WrongUsage(str(error)) from None
    except OSError as error:
        raise WrongUsage(f"{name}: {error.strerror}; name a file, or a Redis server as redis://HOST") from None
    except (DamagedFile, HttpError) as error:
        return fail(f"{name}: {error}", FAILED)
    except StoreFull:
        return fail(f"{name} does not fit into MAX_STORE_BYTES={store.limits.store_bytes}", NEGATIVE)
    write_line(verdict)
    return DONE


def _check_export(batches: Iterable[Batch], store: Store) -> int:
    """Returns the number of records. Raises DamagedFile or HttpError."""
    return sum(len(parse_records(store, lines, first)) for first, lines in batches)


def _check_seeds(source: SeedSource, settings: Settings, name: str, prefixes: Sequence[str]) -> int:
    """Returns the number of keys. Raises DamagedFile or StoreFull."""
    items, form = read_seed_file(source, settings, lambda text: warn(f"{name}: {text}"))
    if problem := explain_refusal_without_map([prefix.encode() for prefix in prefixes], form):
        raise DamagedFile(problem)
    for prefix in prefixes:
        if not any(key.startswith(prefix.encode()) for key in items):
            warn(f"{name}: no key begins with {prefix!r}, so the file deletes all such keys, or is refused")
    seeded_store(items, settings)
    return len(items)
