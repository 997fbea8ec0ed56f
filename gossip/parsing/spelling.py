"""Finds the name that a user probably meant by a misspelled one."""

from collections import Counter
from collections.abc import Iterable


def most_similar(word: str, candidates: Iterable[str], cutoff: float) -> str | None:
    """Returns the candidate that is most similar to `word`; None if none has the similarity `cutoff` (0 to 1)."""
    # Shared letters bound the similarity from above. So most starts don't need `difflib`, which takes 0.2 MiB.
    letters = Counter(word)
    close = [each for each in candidates if 2 * (letters & Counter(each)).total() >= cutoff * (len(word) + len(each))]
    if not close:
        return None
    import difflib

    return next(iter(difflib.get_close_matches(word, close, n=1, cutoff=cutoff)), None)


def fold(name: str) -> str:
    """Returns what all spellings of a name share: `skip_existing`, `skip-existing` and `SkipExisting` fold alike."""
    return name.lower().replace("_", "").replace("-", "")
