"""What a client's write has done, as far as that decides which acks its reply needs (`gossip.keyspace.needed_acks`)."""

from enum import Enum


class WriteKind(Enum):
    """The kinds of write. The values are the labels of the manual's table."""

    FILL = "a *fill*: a plain write of one missing key under `CACHE_PREFIXES`"
    RENEWAL = "a [renewal](#renewals)"
    CHANGE = "any other change"


# Looking a member up in its enum is too slow for the fast paths.
FILL, RENEWAL, CHANGE = WriteKind
