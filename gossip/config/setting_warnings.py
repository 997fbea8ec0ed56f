"""Finds the settings that let a node start, but are probably mistakes: open ports, and wrong names or values.

The node logs these warnings at its start, and lists them in `/stats`, from which `doctor` and the status page take
them. No warning has the value of an unknown variable, which may be a secret.
"""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from gossip.config.settings import SERVICE_LINK, SETTINGS, Settings
from gossip.parsing.address import is_ip, is_loopback, is_reachable
from gossip.parsing.spelling import fold, most_similar

USE_TOKEN_FILE = "put the password into a file, and set CLIENT_TOKEN_FILE to its path"  # noqa: S105

UNKNOWN_CHART_VALUES = "UNKNOWN_CHART_VALUES"
"""The variable in which the Helm chart lists the values that it doesn't know, separated by commas."""

CHART_VALUES = (
    "image", "serviceName", "readyService", "secretName", "tlsSecretName", "mapSize", "cachePrefixes", "seedFile",
    "seedPrefix", "managedPrefixes", "sharedObjects", "monitoringLabels", "runbookUrl", "disabledAlerts", "env",
    "volumeMounts", "resources", "securityContext",
)  # fmt: skip

_NAMES = [setting.name for setting in SETTINGS]
_PREFIX = "GOSSIPCAR_"
_OWN_PREFIXES = (_PREFIX, "GOSSIP_")
"""An unknown variable that begins like this is meant for the node, even if it resembles no setting."""
_SEE_SETTINGS = "--help lists the settings"
_MEANT_AS_MILLISECONDS = (100, 200, 250, 500, 1000, 2000)
"""Values of GOSSIP_INTERVAL that are usual in milliseconds, and unlikely in seconds."""

_REFERENCE = re.compile(r"\$\([A-Za-z_][\w.-]*\)")
"""Matches a reference to a variable in a manifest. Kubernetes leaves it as it is if it doesn't know the variable."""
_USUAL_COMMAND_PORTS: dict[int | None, str] = {6379: "Redis", 11211: "memcached"}

_MEANT_AS_OFF = frozenset(("false", "off", "no", "none", "null", "nil", "<nil>", "~", "disable", "disabled", "0"))
_MEANT_AS_ON = frozenset(("true", "on", "yes", "all", "enable", "enabled"))
_SERVER_URL = re.compile(r"(?:[a-z][a-z+]*://[^/]*|[\w.-]+:(?:6379|11211))(?:/([0-9]+)(?:[?].*)?|/.*)?")
"""Matches a URL, or the address of a Redis or memcached port. The group is the number of a Redis database."""

_NOT_MEANT_AS_SETTING = re.compile(
    r"\w+_SERVICE_(HOST|PORT(_\w+)?)|\w+_PORT_[0-9]+_(TCP|UDP|SCTP)(_\w+)?|MY_POD_(IPS|UID)"
    r"|GOSSIPCAR_(URL|TOKEN_FILE|SERVICE|READY_SERVICE)"
)
"""Matches the variables that Kubernetes sets for each Service, those that manifests fill from the downward API, and
those of our clients and Kustomize components."""

_PASSWORD_VARIABLES = {
    "REDIS_PORT": re.compile(r"(REDIS|VALKEY)_((PASSWORD|PASS|AUTH|REQUIREPASS)(_FILE)?=.|\w+=.*requirepass)", re.S),
    "MEMCACHED_PORT": re.compile(r"MEMCACHED_(PASSWORD|PASSWORD_FILE|SASL_PWDB)=."),
}
"""For REDIS_PORT and MEMCACHED_PORT, a pattern for the environment variables (`NAME=value`) through which the container
images of Redis and memcached take a password. A node ignores these passwords."""


class NodeWarning(NamedTuple):
    """One of a node's warnings, as `/stats` lists it."""

    subject: str
    """One word, such as `security`, with which `doctor` begins its line."""
    text: str
    """A sentence with the problem and its remedy."""


def find_setting_warnings(settings: Settings, environ: Mapping[str, str]) -> list[NodeWarning]:
    """Returns the warnings for a node that starts with these settings in this environment."""
    mistakes = [
        f"the environment variable {variable} is ignored; {f'did you mean {setting}?' if setting else _SEE_SETTINGS}"
        for variable, setting in find_guessed(environ).items()
    ]
    if passwords := ", ".join(_find_ignored_passwords(settings, environ)):
        mistakes.append(f"the password in {passwords} is ignored, so clients need none: {USE_TOKEN_FILE}")
    if (interval := settings.gossip_interval) in _MEANT_AS_MILLISECONDS:
        mistakes.append(f"GOSSIP_INTERVAL is {interval:g} seconds; for milliseconds, write {interval:g}ms")
    if settings.ready_dns_name and not settings.is_strict:
        mistakes.append("READY_DNS_NAME has no effect, so a rollout can lose the map: set BOOTSTRAP_POLICY=strict")
    for name, value in (("SEED_PREFIX", settings.seed_prefix), ("MANAGED_PREFIXES", settings.managed_prefixes)):
        if value and not settings.seed_file:
            mistakes.append(f"{name} has no effect without a file: set SEED_FILE, or the chart's seedFile")
    mistakes += map(_explain_chart_value, filter(None, environ.get(UNKNOWN_CHART_VALUES, "").split(",")))
    mistakes += [*_find_unexpanded(settings), *_find_confused_addresses(settings), *find_unlikely_prefixes(settings)]
    risks = open_peer_port_warning(settings), _tls_mode_warning(settings), _open_client_port_warning(settings)
    return [*(NodeWarning("settings", t) for t in mistakes), *(NodeWarning("security", t) for t in risks if t)]


def _explain_chart_value(name: str) -> str:
    """Returns the warning about a value that the Helm chart doesn't know, with the likely spelling."""
    if name in CHART_VALUES:
        advice = "update the library chart: see docs/install/helm.md#update-the-library-chart"
        return f"the Helm chart ignores the value gossipcar.{name}, because it is older than this image; {advice}"
    candidates = {fold(setting): f"env.{setting}" for setting in _NAMES} | {fold(each): each for each in CHART_VALUES}
    candidates[fold("MAX_STORE_BYTES")] = "mapSize"  # the chart sets this variable itself
    meant = most_similar(fold(name), candidates, cutoff=0.8)
    advice = f"did you mean {candidates[meant]}?" if meant else "if it is for your own templates, move it elsewhere"
    return f"the Helm chart ignores the value gossipcar.{name}; {advice}"


def _find_unexpanded(settings: Settings) -> Iterator[str]:
    """Yields a warning for each setting with a `$(NAME)`. It isn't refused, because a cluster may run with it."""
    for setting in SETTINGS:
        if setting.field in settings.explicit and (found := _REFERENCE.search(str(getattr(settings, setting.field)))):
            risk = "; a new CLUSTER_NAME starts with an empty map" if setting.name == "CLUSTER_NAME" else ""
            yield f"{setting.name} contains an unexpanded {found[0]}: define that variable earlier in env{risk}"


def _find_confused_addresses(settings: Settings) -> Iterator[str]:
    """Yields a warning for each address that belongs in another setting."""
    for host in sorted({"0.0.0.0", "::"}.intersection(settings.client_hosts)):  # noqa: S104
        yield f"CLIENT_HOSTS={host} has no effect: to listen there, set CLIENT_HOST; to allow all host names, write *"
    protocols = {**_USUAL_COMMAND_PORTS, settings.redis_port: "Redis", settings.memcached_port: "memcached"}
    for port in sorted({peer.port for peer in settings.peers} - {settings.default_peer_port}):
        if port in protocols:
            yield f"PEERS has the port {port}, which is for {protocols[port]} clients: list each node's PEER_PORT"


def find_unlikely_prefixes(settings: Settings) -> Iterator[str]:
    """Yields a warning for each of CACHE_PREFIXES that looks like a switch, a number or a URL, as keys seldom do."""
    for prefix in settings.cache_prefixes:
        word = prefix.lower()
        url = _SERVER_URL.fullmatch(word)
        database = url[1] if url else word
        if word in _MEANT_AS_OFF:
            advice = "to turn the setting off, leave it empty"
        elif database and re.fullmatch("[1-9]|1[0-5]", database):
            advice = f"for Redis' database {database}, write db{database}:"
        elif url or word in _MEANT_AS_ON or word.isdecimal():
            advice = "write how your cache's keys begin, such as cache/, or db1: for Redis' database 1"
        else:
            continue
        shown = "a URL" if url else repr(prefix)  # a URL may have a password
        yield f"CACHE_PREFIXES treats {shown} as a key prefix, so a cache with other keys is never evicted: {advice}"


def find_guessed(environ: Mapping[str, str]) -> dict[str, str | None]:
    """Returns each environment variable that is no setting but looks like one, with the setting that it resembles."""
    others = sorted(
        name
        for name, value in environ.items()
        if value and name not in _NAMES and not (SERVICE_LINK.match(value) or _NOT_MEANT_AS_SETTING.fullmatch(name))
    )
    meant = {name: _setting_meant_by(name.upper().replace("-", "_")) for name in others}
    return {name: setting for name, setting in meant.items() if setting or name.upper().startswith(_OWN_PREFIXES)}


def _setting_meant_by(variable: str) -> str | None:
    """The rules are narrow, because the environment also holds the variables of other programs."""
    name = variable.removeprefix(_PREFIX)
    if misspelled := most_similar(name, _NAMES, cutoff=0.88):
        return misspelled
    if name.startswith("MY_POD_"):  # manifests have many such variables
        return None
    words = name.split("_")[:2]
    related = [setting for setting in _NAMES if len(words) == 2 and setting.split("_")[:2] == words]
    return max(related, key=lambda setting: len({*setting.split("_")} & {*name.split("_")}), default=None)


def _find_ignored_passwords(settings: Settings, environ: Mapping[str, str]) -> list[str]:
    """Returns the variables that set a password for a Redis or memcached port that is open, and requires no token."""
    if settings.client_token_file:
        return []
    patterns = [pattern for port, pattern in _PASSWORD_VARIABLES.items() if port in settings.ports]
    return sorted(name for name, value in environ.items() if any(p.match(f"{name}={value}") for p in patterns))


def open_peer_port_warning(settings: Settings) -> str:
    """Returns a warning that says who can use the peer port without a secret or certificate; empty if the port requires
    one, or no other machine can use it."""
    if settings.authenticates_peers or not is_reachable(settings.peer_host):
        return ""
    if settings.checks_admission and not (settings.service_dns_name or _lists_other_machine(settings)):
        return ""
    advice = "set PEER_SECRET_FILE on all nodes"
    if settings.peer_secret_file:
        advice = "set PEER_SECRET_MODE=required once all nodes have the secret"
    if settings.checks_admission:
        return f"the peer port is open, limited only to the addresses that discovery lists (PEER_ADMISSION); {advice}"
    return f"anyone who can connect to the peer port can read and write the map (PEER_ADMISSION=any); {advice}"


def _lists_other_machine(settings: Settings) -> bool:
    return not all(host == "localhost" or (is_ip(host) and is_loopback(host)) for host, _ in settings.peers)


def _tls_mode_warning(settings: Settings) -> str:
    """Returns a warning that names the next step of an unfinished move to or from TLS; empty if there is none."""
    mode = f"PEER_TLS_MODE={settings.peer_tls_mode}"
    if not settings.peer_tls_cert:
        advice = "set PEER_TLS_CERT, PEER_TLS_KEY and PEER_TLS_CA, or remove PEER_TLS_MODE"
        return f"{mode} has no effect without a certificate: {advice}" if "peer_tls_mode" in settings.explicit else ""
    if settings.requires_tls:
        return ""
    if settings.calls_with_tls:
        risk, forward, back = "accepts peers without TLS", "required", "set it to allowed"
    else:
        risk, forward, back = "calls its peers without TLS", "preferred", "unset it and the certificate"
    return f"{mode} {risk}; once all pods have this mode, roll out PEER_TLS_MODE={forward}; to remove TLS, {back}"


def _open_client_port_warning(settings: Settings) -> str:
    if settings.client_token_file or not is_reachable(settings.client_host):
        return ""
    return "anyone who can connect to the client port can read and write the map; set CLIENT_TOKEN_FILE"
