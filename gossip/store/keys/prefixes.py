"""Derives the prefix by which reports group a key.

A key's *prefix* is its first one or two words with their separators, such as `wp:posts:` or `session:`, after the
prefix of its Redis database. The key's last word is never part of it, nor is a word that looks like an ID, or a
part of a name such as `dark-mode` in `flags/dark-mode`.
"""

import re

from gossip.store.keys.databases import database_prefix

_WORD = rb"(?![A-Za-z0-9]{17}|[0-9A-Fa-f]{8})(?:[A-Z]?[a-z]+(?:[A-Z][a-z]{2,})*[0-9]{0,2}|[A-Z]+|[0-9]{1,2})"
"""Matches a word that doesn't look like an ID: up to 16 letters in one case or in camel case, or a tiny number.
Eight hex digits may begin a UUID."""
_SEPARATORS = rb":/|._{}#-"
_NAME = rb"(?<=[A-Za-z][:/|])[A-Za-z]{1,16}[0-9]{0,2}(?:[._-][A-Za-z]{1,16}[0-9]{0,2})+\Z"
"""Matches the last segment of a path, if it consists of several words and has no ID."""
_PREFIX = re.compile(
    rb"(:[0-9]{1,2}:|[%(gap)b]{0,3})"  # Django's version, as in `:1:`, doesn't count as a word
    rb"(?:(?!%(name)b)%(word)b[%(gap)b]{1,3}(?=[^%(gap)b])){1,2}"
    % {b"name": _NAME, b"word": _WORD, b"gap": _SEPARATORS}
)
"""Matches the first one or two words of a key, each with its separators, if another word follows."""
_FIRST_WORD = re.compile(rb"(?::[0-9]{1,2}:)?[^A-Za-z0-9]*[A-Za-z0-9]*[^A-Za-z0-9]*")


def key_prefix(key: bytes) -> bytes:
    """Returns the prefix under which a key is counted; only that of its database if the key has none."""
    start = len(database_prefix(key))
    match = _PREFIX.match(key, start)
    if not match:
        return key[:start]
    # In a key with colons, a word that ends in another separator may be the beginning of an ID, as in `sess:Ab-x9`.
    return key[: key.rfind(b":", match.end(1), match.end()) + 1 or match.end()]


def first_word_of(prefix: bytes) -> bytes:
    """Returns a prefix without its second word."""
    match = _FIRST_WORD.match(prefix, len(database_prefix(prefix)))
    assert match, "each part of the pattern is optional"
    return prefix[: match.end()]
