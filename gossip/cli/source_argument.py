"""Recognizes an argument that is meant as a Redis server's URL, even a mistyped one, so that no error quotes it."""

import os
import re
from collections.abc import Sequence

_LIKE_URL = re.compile(
    r"://|@|password=|[?&,;]\w+=|^\W*(?:redis|valkey)s?(?::|//)|^[\w.-]+:[0-9]+(?:/[0-9]*)?$",
    re.IGNORECASE,
)
_HARMLESS = re.compile(r"(?:\w+://)?[\w.-]+:[0-9]+[/\w.-]*|https?://[^@?]*|(?!redis|valkey)[a-z]+://[/\w.-]*")
"""Matches an address that has no password."""
_SECRET_FLAG = re.compile(r"--[\w-]*(secret|token|password)", re.IGNORECASE)
"""Matches a guessed flag whose value is a secret. Our own flags take the path of a file."""


def names_server(argument: str) -> bool:
    """Whether the argument of `import` is meant as a server's URL: it looks like one, and no file has this name."""
    return bool(_LIKE_URL.search(argument)) and not os.path.lexists(argument)


def without_passwords(message: str, arguments: Sequence[str]) -> str:
    """Returns an error message in which each of the command line's arguments that may have a password is hidden."""
    for flag, following in zip(arguments, [*arguments[1:], ""], strict=False):
        if _SECRET_FLAG.fullmatch(name := flag.partition("=")[0]):
            message = message.replace(flag if "=" in flag else f"{flag} {following}", f"{name} ...")
    for argument in sorted(arguments, key=len, reverse=True):
        value = argument.partition("=")[2] if argument.startswith("-") else argument
        if names_server(value) and not _HARMLESS.fullmatch(value):
            message = message.replace(repr(value), "<URL>").replace(value, "<URL>")
    return message
