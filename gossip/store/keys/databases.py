"""How Redis' numbered databases share the map: the keys of databases 1 to 15 have the prefixes `db1:` to `db15:`."""

import re

DATABASES = 16

FIRST_PREFIX_BYTE = ord("d")
"""A key that begins with any other byte belongs to database 0, which hot paths can tell without a call."""

_PREFIX = re.compile(rb"db(?:[1-9]|1[0-5]):")


def prefix_of_database(number: int) -> bytes:
    """Returns the prefix of a database's keys; empty for database 0."""
    return b"db%d:" % number if number else b""


def database_prefix(key: bytes) -> bytes:
    """Returns the prefix of the database to which a key belongs; empty for database 0."""
    match = _PREFIX.match(key)
    return match[0] if match else b""
