"""The parser for the source's URL. No error quotes the URL, because any part of a mistyped one may be the password."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, unquote, unquote_to_bytes, urlsplit

from gossip.cli import WrongUsage
from gossip.parsing.address import Address, parse_address
from gossip.parsing.spelling import enumeration

AUTH_VARIABLE = "REDISCLI_AUTH"
"""The environment variable with the password for a URL that has none, as for `redis-cli`."""

_DEFAULT_PORT = 6379
_FORM = "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss://… for TLS"
_ENCODE = "percent-encode special characters in the password, such as / as %2F"
_IS_TLS = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_PATH = re.compile(r"(?:/([0-9]{1,9})?/?)?")

_FILES = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")
_SWITCHES = {
    "ssl_cert_reqs": {"required": True, "optional": True, "none": False},
    "ssl_check_hostname": {"true": True, "false": False},
}
"""For each option that turns a check on or off, the meaning of each value."""
_OPTIONS = (*_FILES, *_SWITCHES)
"""The options of a URL for TLS, under redis-py's names."""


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
    password: bytes = field(default=b"", repr=False)


def parse_url(text: str, environment: Mapping[str, str] = os.environ) -> RedisUrl:
    """Parses a source's URL. Raises WrongUsage."""
    invalid = WrongUsage(f"the URL needs one valid host, port and database; its form is {_FORM}; {_ENCODE}")
    try:
        url = urlsplit(text.strip())
        if url.scheme not in _IS_TLS:
            raise WrongUsage(f"there is no such file, and it is no URL of a Redis server, which has the form {_FORM}")
        address = parse_address(unquote(url.netloc.rpartition("@")[2]), _DEFAULT_PORT)
    except ValueError:
        raise invalid from None
    if "#" in text or not (path := _PATH.fullmatch(url.path)):
        raise invalid
    options = _parse_options(url.query, _IS_TLS[url.scheme])
    return RedisUrl(
        address,
        int(path[1]) if path[1] else None,
        _tls(options) if _IS_TLS[url.scheme] else None,
        _unquote(url.username),
        _unquote(url.password) or os.fsencode(environment.get(AUTH_VARIABLE, "")),
    )


def _unquote(text: str | None) -> bytes:
    return unquote_to_bytes(os.fsencode(text or ""))


def _parse_options(query: str, is_tls: bool) -> dict[str, str]:
    pairs = parse_qsl(query, keep_blank_values=True)
    options = dict(pairs)
    if len(options) < len(pairs) or not options.keys() <= {*(_OPTIONS if is_tls else ())}:
        known = enumeration(_OPTIONS, "and")
        raise WrongUsage(f"the URL has an unknown or repeated option; only rediss://… takes options: {known}")
    return options


def _tls(options: Mapping[str, str]) -> Tls:
    verifies, checks_hostname = _is_on(options, "ssl_cert_reqs"), _is_on(options, "ssl_check_hostname")
    return Tls(verifies, verifies and checks_hostname, *(options.get(name) or None for name in _FILES))


def _is_on(options: Mapping[str, str], name: str) -> bool:
    """Returns whether a check is on, as it is by default. Raises WrongUsage."""
    meanings = _SWITCHES[name]
    try:
        return name not in options or meanings[options[name].lower()]
    except KeyError:
        raise WrongUsage(f"the URL's {name} must be {enumeration([*meanings], 'or')}") from None
