"""Declares a node's settings, and parses them from flags and environment variables.

Invariants:
- One declaration: to add a setting, add a field to `Settings`. The flag, the environment variable, `--help`, the
  error messages and the row in docs/reference/settings.md are derived from the field.
- Precedence: a flag overrides the environment variable, which overrides the default.
"""

import argparse
import ipaddress
import re
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields, replace
from importlib.util import find_spec
from itertools import combinations
from typing import Any, NamedTuple, override

from gossip.config import PATH_NOT_CONTENT
from gossip.config.pod import pod_ip
from gossip.parsing.address import ALL_INTERFACES, Address, is_ip, is_reachable, parse_address
from gossip.parsing.units import format_size, to_bytes, to_integer, to_seconds

DEFAULT_PEER_PORT = 46747
DEFAULT_HEALTH_PORT = 46748
FALLBACK_CLIENT_PORT = 8080
"""The client port to use if CLIENT_PORT is not set and the process lacks permission to bind the default port 80."""

PEER_COUNT = re.compile(r"[0-9]{1,5}|majority|all")
"""Matches the number of peers whose acks a write waits for: a number, `majority` or `all`."""

MIN_ROUNDS_PER_TOMBSTONE = 10
"""Tombstones last at least this many gossip rounds, so that a node may miss a few rounds without missing deletes."""

WITHOUT_KEYS = "without-keys"
"""The value of ACCESS_LOG that logs each request without the keys that it names."""

SCRIPTS_NEED_LUPA = "scripts need the package lupa; install it where the node runs: pip install lupa"

MAX_STOP_SECONDS = 3600

_MIB, _GIB = 2**20, 2**30

# Helpers that clean up and split the text of a setting's value.

_PADDING = " \t\r\n\u00a0\"'`\u201c\u201d\u201e\u2018\u2019"
"""Whitespace and quote characters to strip from both ends of a value; env files and copied text leave them there."""
_INVISIBLE = re.compile("[\u00ad\u200b-\u200f\u2060\ufeff]")
_COMMENT = re.compile(rf"(^|[\s{_PADDING}])#[ \t].*", re.MULTILINE)


def _strip_value(text: str) -> str:
    """Returns a setting's text without surrounding quotes and spaces, a `# comment`, or invisible characters."""
    return _COMMENT.sub("", _INVISIBLE.sub("", text)).lstrip(_PADDING).rstrip(_PADDING + ",;")


def _split_list(text: str) -> list[str]:
    """Splits the text of a list setting into items, at commas, semicolons, whitespace and quotes."""
    return [item for item in re.split(rf"[\s,;{_PADDING}]+", text) if item]


def _to_ip(text: str) -> str:
    bare = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    return str(ipaddress.ip_address(bare))


# The types of settings: for each type, a parser and a description of the allowed values.


class ValueType(NamedTuple):
    """The type of a setting: the parser for its text, and a description of the allowed values."""

    unit: str
    """The placeholder for a setting's value in `--help`, such as "seconds" or "port"."""
    allowed: str
    """Describes the allowed values, to complete the error message "<setting> is not allowed: give <allowed>"."""
    parse: Callable[[str], Any]
    """Converts a setting's text to its value. Raises ValueError, LookupError or OverflowError for invalid text."""
    is_verbatim: bool = False
    """Whether quotes and a trailing `# comment` are kept as part of the value, instead of being stripped."""
    short_form: str = ""
    """A shorter description than `allowed`, such as "1 to 16Mi bytes"; empty if `allowed` is short enough."""

    @property
    def summary(self) -> str:
        """The allowed values, as `--help` and docs/reference/settings.md list them."""
        return self.short_form or self.allowed


def _in_range(minimum: float, maximum: float, convert: Callable[[str], float]) -> Callable[[str], float]:
    """Returns a parser that applies `convert`, and raises ValueError for a result outside `minimum` to `maximum`."""

    def parse(text: str) -> float:
        value = convert(text)
        if not minimum <= value <= maximum:
            raise ValueError(text)
        return value

    return parse


def _count_type(unit: str, minimum: int, maximum: int) -> ValueType:
    allowed, short_form = f"a whole number of {unit} from {minimum} to {maximum}", f"{minimum} to {maximum} {unit}"
    return ValueType(unit, allowed, _in_range(minimum, maximum, to_integer), short_form=short_form)


def _duration_type(minimum: float, maximum: float) -> ValueType:
    allowed = f"a number of seconds from {minimum} to {maximum}, or a time such as 500ms, 30s or 1h30m"
    short_form = f"{minimum} to {maximum} seconds"
    return ValueType("seconds", allowed, _in_range(minimum, maximum, to_seconds), short_form=short_form)


def _size_type(minimum: int, maximum: int) -> ValueType:
    units = "Ki, Mi, Gi (powers of 1024), k, M or G (powers of 1000)"
    allowed = f"a whole number of bytes from {minimum} to {maximum}, or a size with {units}"
    short_form = f"{format_size(minimum)} to {format_size(maximum)} bytes"
    return ValueType("bytes", allowed, _in_range(minimum, maximum, to_bytes), short_form=short_form)


def _text_type(unit: str, allowed: str, max_bytes: int | None = None) -> ValueType:
    def parse(text: str) -> str:
        if not text.isprintable() or (max_bytes and len(text.encode()) > max_bytes):
            raise ValueError(text)
        return text

    return ValueType(unit, allowed, parse)


def _choice_type(unit: str, allowed: str, values: Mapping[str, object]) -> ValueType:
    return ValueType(unit, allowed, lambda text: values[text.lower()])


def _parse_listen_hosts(text: str) -> tuple[str, ...]:
    found: list[str] = []
    for item in _split_list(text):
        found += ("127.0.0.1", "::1") if item.lower() == "localhost" else (_to_ip(item),)
    # Drop hosts that a wildcard address (:: or 0.0.0.0) covers, because binding the same port there again would fail.
    if ALL_INTERFACES in found:
        return (ALL_INTERFACES,)
    if "0.0.0.0" in found:  # noqa: S104
        found = ["0.0.0.0", *(host for host in found if ":" in host)]  # noqa: S104
    return tuple(dict.fromkeys(found))


def _parse_dns_name(text: str) -> str:
    host, port = parse_address(text, 0) if text else ("", 0)
    if port or is_ip(host) or not host.isascii() or len(host) > 253:
        raise ValueError(text)
    return host


def _parse_host_names(text: str) -> tuple[str, ...]:
    found = tuple(item if item == "*" else parse_address(item, 0).host for item in _split_list(text))
    # Reject non-ASCII names: browsers send them in Punycode, so they would never match the Host header.
    if not all(map(str.isascii, found)):
        raise ValueError(text)
    return tuple(host.lower().removesuffix(".") for host in found)


def _parse_origins(text: str) -> tuple[str, ...]:
    """Parses a list of CORS origins, and normalizes each as browsers send it: in lower case, without a default port."""
    found = tuple(item.lower().removesuffix("/") for item in _split_list(text))
    if not all(re.fullmatch(r"https?://([a-z0-9._-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5})?", item) for item in found):
        raise ValueError(text)
    return tuple(item.removesuffix(":443" if item.startswith("https:") else ":80") for item in found)


def _parse_peers(text: str) -> tuple[Address, ...]:
    """Parses the PEERS list. An address without a port gets port 0, which `load_settings` replaces by the peer port."""
    found = {item: parse_address(item, 0) for item in _split_list(text)}
    if any("://" in item and not address.port for item, address in found.items()):
        # Reject a URL without a port: http://host means port 80, where no peer listens.
        raise ValueError(text)
    return tuple(found.values())


class _Mistake(ValueError):
    """A setting's text has a known mistake. The message says what to write instead."""


def _parse_prefixes(text: str) -> tuple[str, ...]:
    """Parses a list of key prefixes. Spaces don't separate them: half a prefix would match more keys than meant."""
    prefixes = {item.strip(_PADDING) for item in re.split("[,\r\n]", text)} - {""}
    return tuple(map(_check_prefix, sorted(prefixes)))


def _parse_one_prefix(text: str) -> str:
    first, *others = _parse_prefixes(text) or [""]
    if others:
        raise _Mistake("give only one prefix, such as flags/")
    return first


def _check_prefix(prefix: str) -> str:
    if not prefix.isprintable() or _split_list(prefix) != [prefix] or prefix.startswith("["):
        raise ValueError(prefix)
    literal = prefix.partition("*")[0]
    if in_first_database := re.fullmatch("db0(?::(.*))?", literal):
        advice = in_first_database[1] or "how your cache's keys begin, or move the cache to database 1 and write db1:"
        raise _Mistake(f"the keys of database 0 have no prefix db0:, so write {advice}")
    if (database := re.fullmatch("(?i)db([1-9]|1[0-5]):?", literal)) and literal != f"db{database[1]}:":
        raise _Mistake(f"for database {database[1]}, write db{database[1]}:")
    if literal != prefix:
        raise _Mistake(f"a prefix has no wildcards, so write {literal or 'how the keys begin, such as cache/'}")
    return prefix


def _parse_peer_count(text: str) -> str:
    if not PEER_COUNT.fullmatch(text.lower()):
        raise ValueError(text)
    return text.lower()


def _parse_port(text: str) -> int:
    """Parses a port number. Also accepts Docker's notation `80/tcp` and Go's notation `:80`."""
    return to_integer(re.sub(r"^:|/tcp$", "", text, flags=re.IGNORECASE))


_PORT = ValueType(
    "port", "a whole number from 0 to 65535, where 0 means any free port", _in_range(0, 65535, _parse_port)
)._replace(short_form="1 to 65535, or 0 for any free port")
_OPTIONAL_PORT = _PORT._replace(parse=lambda text: _PORT.parse(text) if text else None)
_FILE = _text_type("file", "the path of a readable file")
# A name has at most 255 bytes, because the wire format encodes its length in one byte.
_NAME = _text_type("name", "up to 255 printable bytes", max_bytes=255)
# Quotes around a cluster's name are part of it, unlike those around other settings. Peers compare names byte for byte,
# so stripping the quotes would rename a running cluster, and lose its map.
_VERBATIM_NAME = _NAME._replace(is_verbatim=True)
_LISTEN_HOSTS = ValueType(
    "addresses", "IP addresses or localhost without port, separated by commas; :: means all", _parse_listen_hosts
)
_HOST_NAMES = ValueType("names", "host names, separated by commas, or *", _parse_host_names)
_ORIGINS = ValueType("origins", "origins such as https://app.example:8443, separated by commas", _parse_origins)
_PEERS = ValueType("addresses", "host:port or host, separated by commas, IPv6 in brackets", _parse_peers)
_CACHE_PREFIXES = ValueType("prefixes", "key prefixes, separated by commas, such as db1:,cache/", _parse_prefixes)
_MANAGED_PREFIXES = ValueType("prefixes", "key prefixes, separated by commas, such as flags/,config/", _parse_prefixes)
_SEED_PREFIX = ValueType("prefix", "one key prefix, such as flags/", _parse_one_prefix)
_DNS_NAME = ValueType("DNS name", "one DNS name without port; IP addresses belong in PEERS", _parse_dns_name)
_IP = ValueType("address", "one IP address", lambda text: _to_ip(text) if text else "")
_PEER_COUNT = ValueType("peers", "a number of peers, majority or all", _parse_peer_count)
_LEVEL = _choice_type("level", "debug, info, warning, error or critical", {
    "debug": "debug", "info": "info", "warning": "warning", "error": "error", "critical": "critical",
    "trace": "debug", "verbose": "debug", "information": "info", "notice": "info", "warn": "warning", "err": "error",
    "crit": "critical", "fatal": "critical", "panic": "critical",
})  # fmt: skip
_FORMAT = _choice_type("format", "logfmt or json", {"logfmt": "logfmt", "text": "logfmt", "json": "json"})


def _mode_type(unit: str, *modes: str) -> ValueType:
    """Returns the type of a setting that names one of `modes`, in any case, with `_` or a space in place of `-`."""
    by_letters = {mode.replace("-", ""): mode for mode in modes}
    listed = f"{', '.join(modes[:-1])} or {modes[-1]}"
    return ValueType(unit, listed, lambda text: by_letters[re.sub("[-_ ]", "", text.lower())])


_SECRET_MODE = _mode_type("mode", "required", "permissive")
_TLS_MODE = _mode_type("mode", "allowed", "preferred", "required")
_ADMISSION = _mode_type("admission", "any", "discovered")
_BOOTSTRAP_POLICY = _mode_type("policy", "best-effort", "strict")
_EVICTION_POLICY = _mode_type("policy", "volatile-lru", "allkeys-lru")

_ON, _OFF = ("on", "true", "yes", "enabled", "1"), ("off", "false", "no", "disabled", "0")
_SWITCH = dict.fromkeys(_ON, True) | dict.fromkeys(_OFF, False)
_ON_OR_OFF = _choice_type("mode", "on or off", _SWITCH)
_ACCESS_LOG = _choice_type("mode", "on, off or without-keys", {**_SWITCH, WITHOUT_KEYS: WITHOUT_KEYS})
_SCRIPTS = _choice_type("mode", "on, off or auto", {**_SWITCH, "auto": "auto"})

# The declarations of all settings, and the functions that load and validate them.


class Setting(NamedTuple):
    """The declaration of one setting. `field` is the name of its attribute in `Settings`."""

    field: str
    default: str
    """The default value, as the text that a user would write; empty if the setting has no default."""
    type: ValueType
    description: str
    """The setting's one-line description for `--help` and docs/reference/settings.md."""

    @property
    def name(self) -> str:
        """The name of the setting's environment variable, such as CLIENT_PORT."""
        return self.field.upper()

    @property
    def flag(self) -> str:
        """The setting's command-line flag, such as --client-port."""
        return "--" + self.field.replace("_", "-")


def _setting(default: str, type: ValueType, description: str) -> Any:
    """Declares a field of `Settings`, with its default text, type and description.

    `SETTINGS` collects the declarations.
    """
    return field(metadata={"setting": (default, type, description)})


FLAGS, ENVIRONMENT, DEFAULTS = SOURCES = ("flags", "environment", "defaults")
"""The places that a setting's value can come from, in order of precedence."""

SERVICE_LINK = re.compile(r"(tcp|udp|sctp)://\S+:[0-9]+")
"""Matches the value of a Kubernetes service link variable, which must not be taken for a setting: a Service named
`health` causes HEALTH_PORT=tcp://10.0.0.1:80 in all pods of its namespace."""


class SettingError(Exception):
    """A setting has an invalid value. The message names the setting, the value, and the allowed values."""


@dataclass(frozen=True)
class Settings:
    """The parsed value of each setting of one node. `load_settings` creates it."""

    sources: Mapping[str, str]
    """The source of each setting's value ("flags", "environment" or "defaults"), by field name."""
    ignored: Mapping[str, str]
    """Environment variables, with their values, that were ignored because they are Kubernetes service links."""
    is_in_pod: bool
    """Whether the node runs in a Kubernetes pod."""

    # fmt: off
    # Loopback, because the map has no access control without CLIENT_TOKEN_FILE.
    client_host: tuple[str, ...] = _setting("localhost", _LISTEN_HOSTS,
        "Bind addresses of the HTTP, Redis and memcached ports")
    client_port: int = _setting("80", _PORT, "Port of the HTTP API")
    memcached_port: int | None = _setting("", _OPTIONAL_PORT, "Port for the memcached protocol, usually 11211")
    memcached_wait: str = _setting("all", _PEER_COUNT,
        "Number of peers that must ack a write on the memcached port before its reply")
    redis_port: int | None = _setting("", _OPTIONAL_PORT, "Port for the Redis protocol, usually 6379")
    redis_wait: str = _setting("all", _PEER_COUNT,
        "Number of peers that must ack a write on the Redis port before its reply")
    redis_scripts: bool | str = _setting("auto", _SCRIPTS,
        "Whether the Redis port runs Lua scripts; with auto, only on localhost or with CLIENT_TOKEN_FILE")
    script_cpu_seconds: float = _setting("4", _duration_type(0.1, 20),
        "CPU time after which a Lua script is stopped, and writes nothing")
    atomic_counters: bool = _setting("on", _ON_OR_OFF,
        "Whether increments that wait for all pods or a majority are atomic, so that no two get the same result")
    client_hosts: tuple[str, ...] = _setting("", _HOST_NAMES,
        "Allowed Host headers, besides localhost and IP addresses")
    client_origins: tuple[str, ...] = _setting("", _ORIGINS,
        "Web origins whose pages may read and write the map from a browser (CORS)")
    client_token_file: str = _setting("", _FILE,
        "File of access tokens, one per line; HTTP, Redis and memcached clients must authenticate with one")
    peer_host: tuple[str, ...] = _setting("::", _LISTEN_HOSTS, "Bind addresses of the peer port")
    peer_port: int = _setting(str(DEFAULT_PEER_PORT), _PORT, "Port for replication, health checks and metrics")
    peer_secret_file: str = _setting("", _FILE,
        "File of secrets that authenticate peers, one per line: the node signs with the first and accepts all")
    peer_secret_mode: str = _setting("required", _SECRET_MODE,
        "Whether peers must sign their messages; use permissive while a running cluster gets its first secret")
    peer_admission: str = _setting("discovered", _ADMISSION,
        "Which nodes may replicate with this node without a secret or TLS")
    peer_tls_cert: str = _setting("", _FILE, "This node's certificate in PEM, for mutual TLS between peers")
    peer_tls_key: str = _setting("", _FILE, "Private key of PEER_TLS_CERT in PEM")
    peer_tls_ca: str = _setting("", _FILE, "CA certificates, in PEM, that sign the certificates of all peers")
    peer_tls_mode: str = _setting("required", _TLS_MODE,
        "Step of a move to TLS: allowed also accepts TLS, preferred also calls with it, required accepts nothing else")
    health_port: int = _setting(str(DEFAULT_HEALTH_PORT), _PORT,
        "Port for health checks and metrics if peers use TLS, because kubelets and Prometheus have no peer "
        "certificate")
    peers: tuple[Address, ...] = _setting("", _PEERS, "Static list of peers, for use with or without SERVICE_DNS_NAME")
    service_dns_name: str = _setting("", _DNS_NAME,
        "DNS name of a headless Service, whose A and AAAA records are the peers")
    ready_dns_name: str = _setting("", _DNS_NAME,
        "DNS name of a headless Service that lists only the ready pods; a strict node waits for their map")
    my_pod_name: str = _setting("", _NAME, "Name of this node in statistics and on the status page")
    my_pod_ip: str = _setting("", _IP, "This node's own IP address, which it advertises to peers and does not call")
    bootstrap_policy: str = _setting("best-effort", _BOOTSTRAP_POLICY,
        "Whether a new node that can't copy the map starts empty (best-effort) or stays unready (strict); in a pod "
        "with SERVICE_DNS_NAME, the default is strict")
    cluster_name: str = _setting("", _VERBATIM_NAME, "Name of the cluster; nodes replicate only within their cluster")
    # An idle sync costs less than 1 kB, so the interval can be short.
    gossip_interval: float = _setting("1.0", _duration_type(0.01, 3600),
        "Time between a node's syncs with a random peer")
    gossip_fanout: int = _setting("8", _count_type("peers", 0, 64),
        "Number of peers to which a node pushes each write; each relays it to as many others")
    max_value_bytes: int = _setting(str(8 * _MIB), _size_type(1, 16 * _MIB),
        "Maximum size of a value that this node's clients write; if not set, an eighth of MAX_STORE_BYTES, "
        "from 1 to 8 MiB")
    max_store_bytes: int = _setting(str(64 * _MIB), _size_type(1024, 1024 * _GIB),
        "Maximum size of all keys and values together, the same on all nodes")
    eviction_policy: str = _setting("volatile-lru", _EVICTION_POLICY,
        "Which values of Redis clients a full map evicts: large kinds with a TTL (volatile-lru), or all (allkeys-lru)")
    cache_prefixes: tuple[str, ...] = _setting("", _CACHE_PREFIXES,
        "Keys that can be computed again: a full map evicts these, and no other values of Redis or HTTP clients")
    # Entries further ahead are refused, because one broken clock could block a key for years.
    max_clock_skew: float = _setting("60", _duration_type(0.1, 86400),
        "Maximum clock skew: how far an entry's timestamp may be ahead of this node's clock")
    seed_file: str = _setting("", _FILE, "JSON file of initial values, for keys that no client has written")
    seed_prefix: str = _setting("", _SEED_PREFIX,
        "Text that goes before each key of SEED_FILE, which may then also be a folder with one file for each key")
    managed_prefixes: tuple[str, ...] = _setting("", _MANAGED_PREFIXES,
        "Keys that follow SEED_FILE: they become equal to it when it changes, so those that it lacks are deleted")
    tombstone_ttl: float = _setting("86400", _duration_type(10, 31_536_000),
        "Maximum lifetime of a deleted key's tombstone, which keeps older values from returning")
    max_connections: int = _setting("512", _count_type("connections", 1, 100_000),
        "Connections that each client port keeps open at each bind address; if not set, 1024 for Redis and memcached")
    # Below MAX_CONNECTIONS, so that connections stay free for other requests.
    max_watchers: int = _setting("256", _count_type("watchers", 0, 100_000),
        "Maximum number of HTTP watchers and HTTP subscribers, out of MAX_CONNECTIONS")
    max_head_bytes: int = _setting(str(16 * 1024), _size_type(256, _MIB),
        "Maximum size of an HTTP request's line and headers; larger ones get 431")
    # RFC 9110 recommends at least 8,000 bytes.
    max_target_bytes: int = _setting(str(8 * 1024), _size_type(64, _MIB),
        "Maximum length of an HTTP request's path and query; longer ones get 414")
    max_fields: int = _setting("100", _count_type("headers", 1, 10_000),
        "Maximum number of headers in an HTTP request; more get 431")
    # Longer than the 60 s of common proxies, so that the proxy closes first.
    idle_seconds: float = _setting("75", _duration_type(0.1, 86400), "Idle timeout of used HTTP client connections")
    request_seconds: float = _setting("10", _duration_type(0.1, 3600),
        "Timeout for each step of a client's request: sending headers, sending the body, reading the response")
    stop_seconds: float = _setting("25", _duration_type(1, MAX_STOP_SECONDS),
        "Timeout of the graceful shutdown, in which the node hands its entries over to a peer")
    wait_for_successor: bool = _setting("off", _ON_OR_OFF,
        "Whether the last node that stops waits up to STOP_SECONDS for a new node to take the map over; in a pod "
        "with SERVICE_DNS_NAME, the default is on")
    # The node needs little, and the usual 8 MiB would add up over hundreds of threads.
    thread_stack_bytes: int = _setting(str(256 * 1024), _size_type(128 * 1024, 64 * _MIB), "Stack size of each thread")
    log_level: str = _setting("info", _LEVEL, "Minimum level of logged events")
    log_format: str = _setting("logfmt", _FORMAT, "Log format: logfmt for people, json for log collectors")
    access_log: bool | str = _setting("off", _ACCESS_LOG, "Whether to log each client request, without values")
    # fmt: on

    @property
    def explicit(self) -> set[str]:
        """The field names of the settings that the user has set, by flag or environment variable."""
        return {field for field, source in self.sources.items() if source != DEFAULTS}

    def by_source(self) -> dict[str, dict[str, object]]:
        """Returns each setting's value, formatted as a user would write it, as {source: {setting name: value}}."""
        found: dict[str, dict[str, object]] = {source: {} for source in SOURCES}
        for setting in SETTINGS:
            found[self.sources[setting.field]][setting.name] = _format_value(getattr(self, setting.field))
        return {source: values for source, values in found.items() if values}

    @property
    def default_peer_port(self) -> int:
        """The port to assume for a peer whose address names no port."""
        return self.peer_port or DEFAULT_PEER_PORT

    @property
    def is_permissive(self) -> bool:
        """Whether a node that signs its messages with a shared secret also accepts unsigned messages from peers."""
        return self.peer_secret_mode == "permissive"  # noqa: S105

    @property
    def is_strict(self) -> bool:
        """Whether a new node stays unready while a peer may have the map."""
        return self.bootstrap_policy == "strict"

    @property
    def has_pod_defaults(self) -> bool:
        """Whether `POD_DEFAULTS` apply."""
        return self.is_in_pod and bool(self.service_dns_name)

    @property
    def may_be_first_unlisted(self) -> bool:
        """Whether a strict node turns best-effort if its Service lists no pod at its start.

        A Service without `publishNotReadyAddresses` lists the first pod only once that is ready. If the policy or
        READY_DNS_NAME is set, we assume that the Service lists unready pods, too, so an empty answer is a fault.
        """
        return self.is_strict and not (self.ready_dns_name or "bootstrap_policy" in self.explicit)

    @property
    def calls_with_tls(self) -> bool:
        """Whether this node's own requests to peers use TLS."""
        return bool(self.peer_tls_cert) and self.peer_tls_mode != "allowed"

    @property
    def requires_tls(self) -> bool:
        """Whether the peer port accepts only TLS."""
        return bool(self.peer_tls_cert) and self.peer_tls_mode == "required"

    @property
    def authenticates_peers(self) -> bool:
        """Whether each peer must prove that it has a secret or a certificate."""
        return self.requires_tls or bool(self.peer_secret_file and not self.is_permissive)

    @property
    def checks_admission(self) -> bool:
        """Whether a peer without a signature or a certificate is accepted only if discovery lists it."""
        return self.peer_admission == "discovered" and not self.authenticates_peers

    @property
    def admits_loopback(self) -> bool:
        """Whether the default admission also accepts any node on this machine, which could use the client port anyway.

        That doesn't hold with a token. And in a pod or container, a proxy may bring strangers in over loopback.
        """
        is_laptop = not (self.is_in_pod or self.service_dns_name)
        return is_laptop and not self.client_token_file and "peer_admission" not in self.explicit

    @property
    def scripts_refusal(self) -> str:
        """Why the Redis port refuses Lua scripts, and how to allow them; empty if it runs them."""
        return self.scripts_ban or ("" if find_spec("lupa") else SCRIPTS_NEED_LUPA)

    @property
    def scripts_ban(self) -> str:
        """Why these settings forbid Lua scripts, and how to allow them; empty if they allow them."""
        if not self.redis_scripts:
            return "scripts are turned off; set REDIS_SCRIPTS=on to run them"
        if self.redis_scripts == "auto" and is_reachable(self.client_host) and not self.client_token_file:
            return (
                "scripts are off, because this port is open beyond localhost without a token; set CLIENT_TOKEN_FILE, "
                "or REDIS_SCRIPTS=on"
            )
        return ""

    @property
    def opens_health_port(self) -> bool:
        """Whether health checks and metrics have a port of their own."""
        return bool(self.peer_tls_cert) or "health_port" in self.explicit

    @property
    def ports(self) -> dict[str, tuple[tuple[str, ...], int]]:
        """The (hosts, port) of each port that the node opens, by setting name, such as "PEER_PORT"."""
        ports = {
            "CLIENT_PORT": (self.client_host, self.client_port),
            "PEER_PORT": (self.peer_host, self.peer_port),
            "HEALTH_PORT": (self.peer_host, self.health_port if self.opens_health_port else None),
            "MEMCACHED_PORT": (self.client_host, self.memcached_port),
            "REDIS_PORT": (self.client_host, self.redis_port),
        }
        return {name: (hosts, port) for name, (hosts, port) in ports.items() if port is not None}


SETTINGS = tuple(Setting(field.name, *field.metadata["setting"]) for field in fields(Settings) if field.metadata)

POD_DEFAULTS = {"bootstrap_policy": "strict", "wait_for_successor": True}
"""The defaults in a pod with a Service, by field name. Kubernetes replaces such pods, so the map must outlast each."""

TOPICS = {
    "client_host": "clients",
    "peer_host": "peers",
    "peers": "discovery",
    "gossip_interval": "replication and storage",
    "max_connections": "time and resource limits",
    "log_level": "logs",
}
"""Headings of the sections of `--help`, keyed by the field name of the first setting in each section."""


def default_of(field_name: str) -> Any:
    """Returns the parsed default of the setting with this field name."""
    (setting,) = (each for each in SETTINGS if each.field == field_name)
    return setting.type.parse(setting.default)


def default_value_bytes(store_bytes: int) -> int:
    """Returns the default MAX_VALUE_BYTES for this MAX_STORE_BYTES.

    One value then evicts little of the map. Above 8 MiB, a node needs a higher memory limit (`docs/operate/sizing.md`).
    """
    return max(_MIB, min(store_bytes // 8, 8 * _MIB))


def _format_value(value: object) -> object:
    """Formats a setting's value as a user would write it: booleans as on or off, and tuples with commas."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if value is None:
        return ""
    return ",".join(map(str, value)) if isinstance(value, tuple) else value


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Adds a flag for each setting to `parser`, grouped by topic for `--help`.

    Pass the parsed flags to `load_settings`.
    """
    group = None
    for setting in SETTINGS:
        if setting.field in TOPICS or group is None:
            group = parser.add_argument_group(f"settings for {TOPICS[setting.field]}")
        default = f"; default: {setting.default}" if setting.default else ""
        text = f"{setting.description} ({setting.type.summary}{default})"
        unit = setting.type.unit.upper().replace(" ", "_")
        action = _AddToList if setting.type in (_PEERS, _CACHE_PREFIXES, _MANAGED_PREFIXES) else "store"
        group.add_argument(setting.flag, action=action, metavar=unit, help=text.replace("%", "%%"))


class _AddToList(argparse.Action):
    """Joins the values of a repeated flag with commas, instead of keeping only the last one."""

    @override
    def __call__(
        self, parser: object, namespace: argparse.Namespace, values: object, option_string: object = None
    ) -> None:
        earlier = getattr(namespace, self.dest)
        setattr(namespace, self.dest, f"{earlier},{values}" if earlier and values else values)


def load_settings(flags: Mapping[str, str | None], environ: Mapping[str, str]) -> Settings:
    """Returns the settings from flags (by field name, None if not given), the environment and the defaults.

    An empty environment variable counts as not set, because manifests often have empty ones. A Kubernetes service link,
    such as HEALTH_PORT=tcp://10.0.0.1:80, also counts as not set. Raises SettingError for an invalid value.
    """
    values: dict[str, Any] = {}
    sources = {}
    ignored = {}
    for setting in SETTINGS:
        flag = flags.get(setting.field)
        written = (environ.get(setting.name, "") if flag is None else flag).strip()
        text = written if setting.type.is_verbatim else _strip_value(written)
        if flag is None and setting.name.endswith("_PORT") and SERVICE_LINK.fullmatch(text):
            ignored[setting.name] = text
            text = ""
        if not text:
            sources[setting.field] = DEFAULTS
        else:
            sources[setting.field] = ENVIRONMENT if flag is None else FLAGS
        try:
            values[setting.field] = setting.type.parse(text or setting.default)
        except (LookupError, OverflowError, ValueError) as error:
            if setting.type is _FILE:
                name = setting.name if flag is None else setting.flag
                raise SettingError(f"{name} is not allowed: {PATH_NOT_CONTENT}") from None
            line = _first_line(written)
            in_environment = f"{setting.name}={line if line.isprintable() else repr(line)}"
            shown = in_environment if flag is None else f"{setting.flag} {line!r}"
            advice = error if isinstance(error, _Mistake) else f"give {setting.type.allowed}"
            raise SettingError(f"{shown} is not allowed: {advice}") from None
    default_port = values["peer_port"] or DEFAULT_PEER_PORT
    values["peers"] = tuple(Address(host, port or default_port) for host, port in values["peers"])
    values["my_pod_name"] = values["my_pod_name"] or socket.gethostname()
    values["my_pod_ip"] = values["my_pod_ip"] or pod_ip(socket.gethostname())
    values["cluster_name"] = values["cluster_name"] or values["service_dns_name"] or "gossipcar"
    if sources["max_value_bytes"] == DEFAULTS:
        values["max_value_bytes"] = default_value_bytes(values["max_store_bytes"])
    # The kubelet sets this variable in each container, even with `enableServiceLinks: false`.
    settings = Settings(**values, sources=sources, ignored=ignored, is_in_pod="KUBERNETES_SERVICE_HOST" in environ)
    if settings.has_pod_defaults:
        defaults: dict[str, Any] = {name: value for name, value in POD_DEFAULTS.items() if sources[name] == DEFAULTS}
        settings = replace(settings, **defaults)
    _check_limits(settings)
    _check_eviction(settings)
    _check_ports(settings)
    _check_services(settings)
    return settings


def explain_pod_defaults(settings: Settings) -> dict[str, str]:
    """Returns the value in force and its reason for each setting of `POD_DEFAULTS`, by the setting's name."""
    explained = {}
    for name in POD_DEFAULTS:
        if name in settings.explicit:
            reason = f"from the {settings.sources[name]}"
        else:
            reason = f"the default {'in' if settings.has_pod_defaults else 'outside'} a pod with SERVICE_DNS_NAME"
        explained[name.upper()] = f"{_format_value(getattr(settings, name))}, {reason}"
    return explained


def _first_line(text: str) -> str:
    """Returns only the first line of an invalid value, for an error message.

    The other lines must stay out of the log, because the value may be a whole file of variables, with secrets.
    """
    first, *others = text.splitlines()
    return f"{first} (the first of {len(others) + 1} lines)" if others else first


def _check_limits(settings: Settings) -> None:
    """Raises SettingError if TOMBSTONE_TTL is too short for GOSSIP_INTERVAL, or MAX_VALUE_BYTES > MAX_STORE_BYTES."""
    if settings.tombstone_ttl < MIN_ROUNDS_PER_TOMBSTONE * settings.gossip_interval:
        shown, minimum = (
            f"TOMBSTONE_TTL={settings.tombstone_ttl:g}",
            MIN_ROUNDS_PER_TOMBSTONE * settings.gossip_interval,
        )
        raise SettingError(f"{shown} is not allowed: give at least {minimum:g} seconds, ten times GOSSIP_INTERVAL")
    # Check MAX_VALUE_BYTES only if the user set it. Its default may exceed a small store; a write that doesn't fit then
    # gets status 507.
    if "max_value_bytes" in settings.explicit and settings.max_value_bytes > settings.max_store_bytes:
        shown = f"MAX_VALUE_BYTES={settings.max_value_bytes}"
        raise SettingError(f"{shown} is not allowed: give at most MAX_STORE_BYTES, {settings.max_store_bytes} bytes")


def _check_eviction(settings: Settings) -> None:
    """Raises SettingError if CACHE_PREFIXES and EVICTION_POLICY contradict each other."""
    if settings.cache_prefixes and settings.eviction_policy == "allkeys-lru":
        raise SettingError(
            "EVICTION_POLICY=allkeys-lru is not allowed with CACHE_PREFIXES, which protects the other keys from "
            "eviction: remove EVICTION_POLICY"
        )


def _check_services(settings: Settings) -> None:
    """Raises SettingError if READY_DNS_NAME names the peers' Service, which also lists pods that are not ready."""
    if settings.ready_dns_name and settings.ready_dns_name == settings.service_dns_name:
        raise SettingError(
            f"READY_DNS_NAME={settings.ready_dns_name} is not allowed: SERVICE_DNS_NAME has it; name a second Service, "
            "without publishNotReadyAddresses"
        )


def _check_ports(settings: Settings) -> None:
    """Raises SettingError if the node would listen twice on the same port of an address."""
    for (first, (first_hosts, first_port)), (name, (hosts, port)) in combinations(settings.ports.items(), 2):
        if port != 0 and port == first_port and any(_overlap(one, other) for one in first_hosts for other in hosts):
            raise SettingError(f"{name}={port} is not allowed: {first} has it; give each a port of its own")


def _overlap(one: str, other: str) -> bool:
    """Returns whether two listen addresses conflict on one port: they are equal, or a wildcard covers the other."""
    both_v4 = ":" not in one + other
    return one == other or ALL_INTERFACES in (one, other) or (both_v4 and "0.0.0.0" in (one, other))  # noqa: S104
