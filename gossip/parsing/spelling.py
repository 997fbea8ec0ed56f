"""Names in messages to users: finds the one that a misspelled name probably means, and lists several."""

from collections import Counter
from collections.abc import Iterable, Sequence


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


def enumeration(names: Sequence[str], conjunction: str) -> str:
    """Returns two or more names as a sentence lists them, such as `a, b or c`."""
    return f"{', '.join(names[:-1])} {conjunction} {names[-1]}"
