"""Key validation: which keys clients may write. An invalid key never has a value, so reading it is a miss."""

from enum import Enum, auto

from gossip.store.entries.entry import INTERNAL, MAX_KEY_BYTES
from gossip.store.errors import WriteRefused


class KeyProblem(Enum):
    """The reason why a key is invalid."""

    EMPTY = auto()
    TOO_LONG = auto()
    INTERNAL = auto()
    """The key begins with a zero byte, which marks an internal key."""
    NOT_UTF8 = auto()
    """The key is not valid UTF-8, so it could not be listed as JSON, and peers would refuse it."""


class InvalidKey(WriteRefused):
    """A write was refused because of its key. Each protocol turns `problem` into its own error message."""

    def __init__(self, problem: KeyProblem) -> None:
        super().__init__(problem)
        self.problem = problem


def check_key(key: bytes, max_bytes: int = MAX_KEY_BYTES) -> None:
    """Raises InvalidKey unless a client may write this key."""
    if not key:
        raise InvalidKey(KeyProblem.EMPTY)
    if len(key) > max_bytes:
        raise InvalidKey(KeyProblem.TOO_LONG)
    if key[0] == INTERNAL:
        raise InvalidKey(KeyProblem.INTERNAL)
    if not key.isascii():
        try:
            key.decode()
        except UnicodeDecodeError:
            raise InvalidKey(KeyProblem.NOT_UTF8) from None


def is_valid(key: bytes) -> bool:
    """Whether a client may write this key."""
    try:
        check_key(key)
    except InvalidKey:
        return False
    return True


def is_internal(key: bytes) -> bool:
    """Whether a key names an entry that clients must not see, such as one node's share of a distributed counter."""
    return bool(key) and key[0] == INTERNAL
