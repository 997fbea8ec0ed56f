"""The parser for the source's URL, in the forms that applications have in their REDIS_URL."""

import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import unquote, unquote_to_bytes

from gossip.cli import WrongUsage
from gossip.parsing.address import Address, parse_address
from gossip.parsing.spelling import fold

AUTH_VARIABLE = "REDISCLI_AUTH"
"""The environment variable with the password for a URL that has none, as for `redis-cli`."""

NO_SENTINEL = (
    "import can't read through Redis Sentinel; name the master itself, whose address `SENTINEL "
    "GET-MASTER-ADDR-BY-NAME` returns"
)
NO_CLUSTER = (
    "import can't read a Redis Cluster, whose keys are spread over several servers; copy them to a single Redis "
    "first, or move without them"
)

_DEFAULT_PORT = 6379
_FORM = "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss://… for TLS"
_IS_TLS = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_QUOTES = "\"'`\u2018\u2019\u201c\u201d"
_NO = ("none", "cert_none", "false", "no", "off", "0", "disable", "disabled")
_YES = ("true", "yes", "on", "1")

_LOCATION = re.compile(
    r"(?P<address>(?:\[[^]@]*\]|[^][:/?#@]*)(?::[0-9]+)?)"
    r"(?:/(?P<database>[0-9]{1,9})?/?)?"
    r"(?:\?(?P<query>.*))?",
    re.DOTALL,
)
_TEXT_OPTION = re.compile("password|username|client_name|ssl_[a-z_]+", re.IGNORECASE)
"""The options whose values may have an `@`."""
_SEPARATOR = re.compile(r"&|[;,?] *(?=\w*(?:ssl|tls)\w*=)", re.IGNORECASE)
"""Separates options. Before an option for TLS, `;`, `,` and `?` do so, too, or the password would go in plain text."""

_TLS_SWITCH = re.compile("(use|enable|start)?(ssl|tls)(enabled?|mode)?|secure")
_OTHER_NAMES = {
    "database": "db",
    "user": "username",
    **dict.fromkeys(("auth", "pass", "pwd"), "password"),
    "verifypeer": "sslcertreqs",
}
"""For the options of other clients, the names of redis-py. All names are folded."""
_OPTIONS = frozenset(("db", "username", "password", "ssl", "scheme"))
_TLS_FILES = ("sslcacerts", "sslcapath", "sslcertfile", "sslkeyfile")
_TLS_OPTIONS = frozenset(("sslcertreqs", "sslcheckhostname", "skipverify", *_TLS_FILES))


@dataclass(frozen=True)
class Tls:
    """How the source's certificate is verified, and which one the client shows. A path is None if it is not given."""

    verifies: bool = True
    checks_hostname: bool = True
    ca_file: str | None = None
    ca_folder: str | None = None
    certificate_file: str | None = None
    key_file: str | None = None


@dataclass(frozen=True)
class RedisUrl:
    """A parsed URL."""

    address: Address
    database: int | None = None
    """The database that the URL names; None for all databases."""
    tls: Tls | None = None
    user: bytes = field(default=b"", repr=False)
    passwords: tuple[bytes, ...] = field(default=(), repr=False)
    """The passwords to try. There are two if the URL's has a `%41`, which may or may not be percent-encoding."""
    ignored: tuple[str, ...] = ()
    """The names of the options that have no effect; `...` for one that may be a part of the password."""


def parse_url(text: str, environment: Mapping[str, str] = os.environ) -> RedisUrl:
    """Parses a source's URL. Raises WrongUsage, with a message that quotes nothing of the URL.

    The query's options are those of redis-py, also under the names that other clients have for them.
    """
    scheme, _, rest = _unquoted(text).partition("://")
    scheme = scheme.lower()
    if re.fullmatch(r"[a-z+-]*sentinel[a-z+-]*", scheme):
        raise WrongUsage(NO_SENTINEL)
    if re.fullmatch(r"[a-z+-]*cluster[a-z+-]*", scheme):
        raise WrongUsage(NO_CLUSTER)
    if scheme not in _IS_TLS:
        raise WrongUsage(f"there is no such file, and it is no URL of a Redis server, which has the form {_FORM}")
    login, address, database, typed_options = _split(rest)
    if login:  # another client's `auth=true` must not replace the password before the `@`
        typed_options.pop("auth", None)
    options = {_option_name(name): value for name, value in typed_options.items()}
    database = unquote(options.get("db", database))
    if not re.fullmatch("[0-9]{0,9}", database):
        raise WrongUsage("the URL's db must be the number of a database, such as db=1")
    user, has_colon, password = login.partition(":")
    password = password or options.get("password", "")
    from_environment = environment.get(AUTH_VARIABLE, "")
    if not (has_colon or password or from_environment):
        user, password = "", user  # as `redis-cli` reads redis://PASSWORD@HOST
    typed = os.fsencode(password)
    passwords = (unquote_to_bytes(typed), typed) if typed else (os.fsencode(from_environment),)
    is_tls = _IS_TLS[scheme] or any(_asks_for_tls(name, value) for name, value in typed_options.items())
    return RedisUrl(
        address,
        int(database) if database else None,
        _tls(options) if is_tls else None,
        unquote_to_bytes(os.fsencode(user or options.get("username", ""))),
        tuple(dict.fromkeys(filter(None, passwords))),
        _ignored(typed_options, _OPTIONS | _TLS_OPTIONS if is_tls else _OPTIONS),
    )


def _option_name(typed: str) -> str:
    name = fold(typed)
    return "ssl" if _TLS_SWITCH.fullmatch(name) else _OTHER_NAMES.get(name, name)


def _asks_for_tls(typed: str, value: str) -> bool:
    if _option_name(typed) == "scheme":
        return value.lower() not in ("tcp", "redis")
    return _option_name(typed) == "ssl" and not _is_no(value)


def _ignored(typed_options: Iterable[str], followed: Collection[str]) -> tuple[str, ...]:
    names, is_after_password = [], False
    for typed in filter(None, typed_options):
        if _option_name(typed) not in followed:
            names.append(typed if re.fullmatch(r"[\w.-]{1,40}", typed, re.ASCII) and not is_after_password else "...")
        is_after_password |= _option_name(typed) == "password"  # a password with an `&` looks like further options
    return tuple(dict.fromkeys(names))


def _unquoted(text: str) -> str:
    """Removes the whitespace and quotes around a URL, which `docker run --env-file` and some shells leave there."""
    text = text.strip()
    while len(text) > 1 and text[0] in _QUOTES and text[-1] in _QUOTES:
        text = text[1:-1].strip()
    return text


def _split(text: str) -> tuple[str, Address, str, dict[str, str]]:
    """Returns (user and password, address, database, options) for a URL without its scheme. Raises WrongUsage.

    A password may have any character without percent-encoding. So it ends at the first `@` that a valid rest follows.
    """
    for start in (0, *(at.end() for at in re.finditer("@", text))):
        if not (match := _LOCATION.fullmatch(text, start)):
            continue
        pairs = (option.partition("=") for option in _SEPARATOR.split(match["query"] or ""))
        options = {name: value for name, _, value in pairs}
        if any("@" in name + text and not _TEXT_OPTION.fullmatch(name) for name, text in options.items()):
            continue
        with suppress(ValueError):
            address = parse_address(unquote(match["address"]), _DEFAULT_PORT)
            return text[: max(0, start - 1)], address, match["database"] or "", options
    raise WrongUsage(f"the URL needs one valid host, port and database; its form is {_FORM}")


def _tls(options: Mapping[str, str]) -> Tls:
    verifies = not _is_no(options.get("sslcertreqs", "required")) and options.get("skipverify", "").lower() not in _YES
    checks_hostname = verifies and not _is_no(options.get("sslcheckhostname", "yes"))
    paths = (unquote(options.get(name, "")) for name in _TLS_FILES)
    return Tls(verifies, checks_hostname, *(path or None for path in paths))


def _is_no(value: str) -> bool:
    return value.lower().removeprefix("ssl.") in _NO
