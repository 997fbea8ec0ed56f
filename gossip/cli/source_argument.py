"""Recognizes the arguments that no error may quote: a Redis server's URL, even a mistyped one, and secrets."""

import os
import re
from collections.abc import Sequence

_LIKE_URL = re.compile(
    r"://|@|password=|[?&,;]\w+=|^\W*(?:redis|valkey)s?(?::|//)|^[\w.-]+:[0-9]+(?:/[0-9]*)?$",
    re.IGNORECASE,
)
_HARMLESS = re.compile(r"(?:\w+://)?[\w.-]+:[0-9]+[/\w.-]*|https?://[^@?]*|(?!redis|valkey)[a-z]+://[/\w.-]*")
"""Matches an address that has no password."""
_SECRET_FLAG = re.compile(r"--[\w-]*(secret|token|password|key|cert)s?([-_]?(file|path))?", re.IGNORECASE)
"""Matches a flag, ours or a guessed one, whose value is a secret, or may be one in place of its file's path."""
_FLAGS_FOR_PATHS = ("-file", "-tls-key", "-tls-cert")
"""The endings of our own flags among these."""
_LONG_FLAG = re.compile(r"--[a-z][a-z_-]*(=|$)", re.IGNORECASE)


def names_server(argument: str) -> bool:
    """Whether the argument of `import` is meant as a server's URL: it looks like one, and no file has this name."""
    return bool(_LIKE_URL.search(argument)) and not os.path.lexists(argument)


def quote_unknown(unknown: Sequence[str], arguments: Sequence[str]) -> str:
    """Formats the unrecognized arguments for an error, with `...` in place of secrets. `arguments` are all of them."""
    secrets = _find_secrets(arguments)

    def quote(word: str) -> str:
        flag, equals, _ = word.partition("=")
        return f"{flag} ..." if equals and _SECRET_FLAG.fullmatch(flag) else "..." if word in secrets else word

    return re.sub(r"\.\.\.( \.\.\.)+", "...", " ".join(map(quote, unknown)))


def _find_secrets(arguments: Sequence[str]) -> set[str]:
    """Returns the arguments between a flag for a secret and the next flag, unless our flag names an existing file.

    There may be several, because the shell splits `$(cat FILE)` into words.
    """
    secrets, is_secret = set(), False
    for word, following in zip(arguments, [*arguments[1:], ""], strict=False):
        flag, equals, value = word.partition("=")
        if _SECRET_FLAG.fullmatch(flag):
            is_secret = not (flag.endswith(_FLAGS_FOR_PATHS) and os.path.lexists(value if equals else following))
        elif _LONG_FLAG.match(word):
            is_secret = False
        elif is_secret:
            secrets.add(word)
    return secrets


def without_passwords(message: str, arguments: Sequence[str]) -> str:
    """Returns an error message in which each of the command line's arguments that may have a password is hidden."""
    for secret in _find_secrets(arguments):
        message = message.replace(repr(secret), "...")
    for argument in sorted(arguments, key=len, reverse=True):
        value = argument.partition("=")[2] if argument.startswith("-") else argument
        if names_server(value) and not _HARMLESS.fullmatch(value):
            message = message.replace(repr(value), "<URL>").replace(value, "<URL>")
    return message
