"""Settings: the allowed values, the error messages, and the precedence of flags, environment and defaults."""

import argparse
import socket
from dataclasses import replace
from typing import Any

import pytest

from gossip.config import PATH_NOT_CONTENT
from gossip.config.settings import SETTINGS, SettingError, add_flags, explain_pod_defaults, load_settings
from gossip.parsing.address import Address
from tests.support.messages import Like

MIB, GIB = 2**20, 2**30

INTEGERS = [
    ("GOSSIP_FANOUT", "peers", 0, 64),
    ("MAX_VALUE_BYTES", "bytes", 1, 16 * MIB),
    ("MAX_STORE_BYTES", "bytes", 1024, 1024 * GIB),
    ("MAX_CONNECTIONS", "connections", 1, 100_000),
    ("MAX_WATCHERS", "watchers", 0, 100_000),
    ("MAX_HEAD_BYTES", "bytes", 256, MIB),
    ("MAX_TARGET_BYTES", "bytes", 64, MIB),
    ("MAX_FIELDS", "headers", 1, 10_000),
    ("THREAD_STACK_BYTES", "bytes", 131_072, 64 * MIB),
]
DECIMALS = [
    ("GOSSIP_INTERVAL", "seconds", 0.01, 3600),
    ("MAX_CLOCK_SKEW", "seconds", 0.1, 86400),
    ("TOMBSTONE_TTL", "seconds", 10, 31_536_000),
    ("IDLE_SECONDS", "seconds", 0.1, 86400),
    ("REQUEST_SECONDS", "seconds", 0.1, 3600),
]
ALLOWED = [
    ("CLIENT_HOST", "127.0.0.2", ("127.0.0.2",)),
    ("CLIENT_HOST", "localhost, 10.0.0.1,::1", ("127.0.0.1", "::1", "10.0.0.1")),
    ("CLIENT_HOST", "[::1]", ("::1",)),
    ("PEER_HOST", "0.0.0.0,::", ("::",)),
    ("PEER_HOST", "::,127.0.0.1", ("::",)),
    ("PEER_HOST", "127.0.0.1,0.0.0.0,::1", ("0.0.0.0", "::1")),
    ("CLIENT_PORT", "0", 0),
    ("CLIENT_PORT", " 65535\n", 65535),
    ("MEMCACHED_WAIT", "2", "2"),
    ("MEMCACHED_WAIT", "All", "all"),
    ("CLIENT_HOSTS", "Map, map.shop.svc.", ("map", "map.shop.svc")),
    ("CLIENT_HOSTS", "*", ("*",)),
    ("CLIENT_ORIGINS", "https://App.example:8443,http://[::1]", ("https://app.example:8443", "http://[::1]")),
    ("CLIENT_ORIGINS", "https://a:443,http://[::1]:80,http://a:443", ("https://a", "http://[::1]", "http://a:443")),
    ("PEER_TLS_KEY", "my files/tls.key", "my files/tls.key"),
    ("PEERS", "a, b:5 ,[::1],", (Address("a", 46747), Address("b", 5), Address("::1", 46747))),
    ("SERVICE_DNS_NAME", "cars.default.svc.cluster.local.", "cars.default.svc.cluster.local."),
    ("SERVICE_DNS_NAME", "_peer._tcp.cars", "_peer._tcp.cars"),
    ("MY_POD_NAME", "pod é", "pod é"),
    ("MY_POD_IP", "FD00:0::1", "fd00::1"),
    ("CLUSTER_NAME", "é" * 127, "é" * 127),
    ("LOG_LEVEL", "Debug", "debug"),
    ("LOG_FORMAT", "JSON", "json"),
    *[("ACCESS_LOG", word, True) for word in ("on", "True", "YES", "1", "enabled")],
    *[("ACCESS_LOG", word, False) for word in ("OFF", "false", "no", "0", "Disabled")],
]

LEVELS = [
    *[("trace", "debug"), ("warn", "warning"), ("WARN", "warning"), ("Warning", "warning"), ("notice", "info")],
    *[("critical", "critical"), ("fatal", "critical"), ("FATAL", "critical")],
]
TIMES = [
    *[("500ms", 0.5), ("35ms", 0.035), ("30s", 30.0), ("1h", 3600.0), ("1m30s", 90.0), ("1.5m", 90.0)],
    *[("30 s", 30.0), ("1m 30s", 90.0), ("3.6e+03", 3600.0), (".5", 0.5), ("1.", 1.0)],
]
SIZES = [
    *[("64Mi", 67_108_864), ("64MiB", 67_108_864), ("64M", 64_000_000), ("64MB", 64_000_000), ("64 MB", 64_000_000)],
    *[("6.7108864e+07", 67_108_864), ("1e+06", 1_000_000), ("1.5Gi", 1_610_612_736), ("1.1Ki", 1126)],
    *[("64k", 64_000), ("64kB", 64_000), ("64KiB", 65_536), ("2G", 2_000_000_000), ("2048B", 2048)],
]
AROUND = [
    '"{}"', "'{}'", "`{}`", "\u201c{}\u201d", '"{}', '"{}",', "{};", "{}\r", "{}\r\n", "\xa0{}\xa0", "\ufeff{}",
    "{}\u200b", "{} # a comment", '"{}" # a comment',
]  # fmt: skip
"""Templates that wrap a value in the quotes, whitespace and comments that env files and copied text leave."""

PLAIN = [
    ("CLIENT_HOST", "127.0.0.2", ("127.0.0.2",)),
    ("CLIENT_PORT", "8080", 8080),
    ("PEER_SECRET_FILE", "/run/my secrets/#1", "/run/my secrets/#1"),
    ("PEERS", "a:5", (Address("a", 5),)),
    ("SERVICE_DNS_NAME", "svc", "svc"),
    ("MY_POD_NAME", "node #3", "node #3"),
    ("MY_POD_IP", "10.0.0.1", "10.0.0.1"),
    ("GOSSIP_INTERVAL", "0.5", 0.5),
    ("MAX_STORE_BYTES", "67108864", 67_108_864),
    ("LOG_LEVEL", "debug", "debug"),
    ("ACCESS_LOG", "true", True),
]
LISTS = [
    *["map,map.shop", "map, map.shop", "map;map.shop", "map map.shop", "map\r\nmap.shop\r\n", "map,\xa0map.shop"],
    *['"map","map.shop"', "map # one\n# two\nmap.shop", "https://map:8443/, map.shop:80"],
]

PORT = "a whole number from 0 to 65535, ..."
LISTEN_HOSTS = "IP addresses or localhost without port, ..."
HOST_NAMES = "host names, separated by commas, or *"
ORIGINS = "origins such as https://app.example:8443, separated by commas"
PEERS = "host:port or host, separated by commas, IPv6 in brackets"
DNS_NAME = "one DNS name without port; ... PEERS"
NAME = "up to 255 printable bytes"
CONNECTIONS = "a whole number of connections from 1 to 100000"
SECONDS = "... seconds from 0.01 to 3600, ... 500ms ..."
BYTES = "... bytes from 1 to 16777216, ... Ki, Mi, Gi ..."

NOT_ALLOWED = [
    *[("CLIENT_HOST", text, LISTEN_HOSTS) for text in ("example.org", "10.0.0.1:80", "*", "10.0.0.300", "[::1")],
    *[("CLIENT_PORT", text, PORT) for text in ("http", "-1", "65536", "80.0", "8080:80", "80/udp", "٨٠", "8_0")],
    *[("CLIENT_PORT", text, PORT) for text in ("8k", "8,080", "8.0805e+03", "9" * 5000)],
    *[("CLIENT_HOSTS", text, HOST_NAMES) for text in ("*.example.org", ".", "$(HOST)", "café.example")],
    *[("CLIENT_ORIGINS", text, ORIGINS) for text in ("*", "null", "app.example", "https://app.example/map")],
    *[("PEERS", text, PEERS) for text in ("::1", "a:0", "http://a", "udp://a:5", "a 46747", "10.0.0.300", "$(HOST):5")],
    *[("SERVICE_DNS_NAME", text, DNS_NAME) for text in ("two words", "a..b", "cars:46747", "http://cars:5", "a\\b")],
    *[("SERVICE_DNS_NAME", text, DNS_NAME) for text in ("10.0.0.1", "$(NAME).shop.svc", "a" * 64, "a." * 127 + "a")],
    *[("MY_POD_IP", text, "one IP address") for text in ("pod-1", "10.0.0.1,10.0.0.2")],
    *[("CLUSTER_NAME", text, NAME) for text in ("a\tb", "\udcff", "é" * 128)],
    *[("MAX_CONNECTIONS", text, CONNECTIONS) for text in ("1k", "1.000", "1,000", "1e+06")],
    *[
        ("GOSSIP_INTERVAL", text, SECONDS)
        for text in ("nan", "inf", "-1", "1_0", "0,5", ",5", "5000", "1m30", "1 minute", "1S")
    ],
    *[("MAX_VALUE_BYTES", text, BYTES) for text in ("1m", "1mb", "1Mb", "64K", "64KB", "1.5", "1.000", "64Mi", "1s")],
    *[
        (name, "9" * 400 + unit, allowed)
        for name, unit, allowed in [("MAX_VALUE_BYTES", "Mi", BYTES), ("GOSSIP_INTERVAL", "h", SECONDS)]
    ],
    ("LOG_LEVEL", "loud", "debug, info, warning, error or critical"),
    ("LOG_FORMAT", "xml", "logfmt or json"),
    ("REDIS_SCRIPTS", "maybe", "on, off or auto"),
    ("ACCESS_LOG", "maybe", "on, off or without-keys"),
]


def value_of(name: str, text: str) -> Any:
    return getattr(load_settings({}, {name: text}), name.lower())


def error_of(flags: dict[str, str | None], environ: dict[str, str]) -> str:
    with pytest.raises(SettingError) as caught:
        load_settings(flags, environ)
    return str(caught.value)


@pytest.mark.parametrize(("name", "text", "value"), ALLOWED)
def test_allowed_value_is_converted(name: str, text: str, value: Any) -> None:
    assert value_of(name, text) == value


@pytest.mark.parametrize(("text", "level"), LEVELS)
def test_level_may_have_the_name_that_other_programs_use(text: str, level: str) -> None:
    assert value_of("LOG_LEVEL", text) == level


@pytest.mark.parametrize(("text", "seconds"), TIMES)
def test_time_may_have_units(text: str, seconds: float) -> None:
    assert value_of("GOSSIP_INTERVAL", text) == seconds


@pytest.mark.parametrize(("text", "size"), SIZES)
def test_size_may_have_a_unit(text: str, size: int) -> None:
    assert value_of("MAX_STORE_BYTES", text) == size


@pytest.mark.parametrize("text", ["8080/tcp", "8080/TCP", ":8080", "8.08e+03"])
def test_port_may_be_written_as_in_other_programs(text: str) -> None:
    assert value_of("CLIENT_PORT", text) == 8080


@pytest.mark.parametrize("around", AROUND)
@pytest.mark.parametrize(("name", "text", "value"), PLAIN)
def test_what_env_files_leave_around_a_value_is_ignored(around: str, name: str, text: str, value: Any) -> None:
    assert value_of(name, around.format(text)) == value


@pytest.mark.parametrize("text", LISTS)
def test_list_may_have_any_separators(text: str) -> None:
    assert value_of("CLIENT_HOSTS", text) == ("map", "map.shop")


def test_cluster_name_keeps_its_quotes_because_peers_compare_it_byte_for_byte() -> None:
    settings = load_settings({}, {"CLUSTER_NAME": ' "fleet" ', "SERVICE_DNS_NAME": '"svc"'})
    assert (settings.cluster_name, settings.service_dns_name) == ('"fleet"', "svc")


@pytest.mark.parametrize(("name", "text", "allowed"), NOT_ALLOWED)
def test_error_says_what_is_allowed(name: str, text: str, allowed: str) -> None:
    shown = text if text.isprintable() else repr(text)
    assert error_of({}, {name: text}) == Like(f"{name}={shown} is not allowed: give {allowed}")
    flag = "--" + name.lower().replace("_", "-")
    assert error_of({name.lower(): text}, {}) == Like(f"{flag} {text!r} is not allowed: give {allowed}")


@pytest.mark.parametrize(("name", "unit", "least", "most"), [*INTEGERS, *DECIMALS])
def test_number_must_be_within_its_range(name: str, unit: str, least: float, most: float) -> None:
    assert [value_of(name, str(least)), value_of(name, str(most))] == [least, most]
    kind = "a whole number" if (name, unit, least, most) in INTEGERS else "a number"
    for outside in (least - 1, most + 1):
        expected = f"{name}={outside} is not allowed: give {kind} of {unit} from {least} to {most}"
        assert error_of({}, {name: str(outside)}).startswith(expected)


def test_flag_overrides_environment() -> None:
    settings = load_settings({"client_port": "7000"}, {"CLIENT_PORT": "never looked at"})
    assert (settings.client_port, settings.explicit) == (7000, {"client_port"})
    settings = load_settings({"client_port": ""}, {"CLIENT_PORT": "7000"})
    assert (settings.client_port, settings.explicit) == (80, set()), "an empty flag gives the default"


@pytest.mark.parametrize("text", ["", "  "])
def test_empty_environment_variable_counts_as_not_set(text: str) -> None:
    settings = load_settings({"client_port": None}, {"CLIENT_PORT": text})
    assert (settings.client_port, settings.explicit) == (80, set())


@pytest.mark.parametrize("secret", ["first-secret\nsecond-secret\n", "with\ta tab", "a\0b", "\udcff"])
def test_secret_in_place_of_its_path_is_not_shown(secret: str) -> None:
    error = f"is not allowed: {PATH_NOT_CONTENT}"
    assert error_of({}, {"PEER_SECRET_FILE": secret}) == f"PEER_SECRET_FILE {error}"
    assert error_of({"peer_tls_key": secret}, {}) == f"--peer-tls-key {error}"


def test_only_the_first_line_of_another_setting_is_shown() -> None:
    assert error_of({}, {"LOG_FORMAT": "a\nb"}) == Like("LOG_FORMAT=a (the first of 2 lines) ... logfmt or json")


@pytest.mark.parametrize("value", ["tcp://10.96.190.168:80", "udp://10.96.0.1:53", "sctp://[fd00::1]:9"])
def test_kubernetes_service_link_counts_as_not_set(value: str) -> None:
    made = dict.fromkeys(["CLIENT_PORT", "PEER_PORT", "HEALTH_PORT"], value)
    settings = load_settings({}, made)
    assert settings == replace(load_settings({}, {}), ignored=made)
    assert settings.explicit == set()


@pytest.mark.parametrize("text", ["tcp://10.0.0.1:7000", "http://10.0.0.1:7000/", "10.0.0.1:7000"])
def test_peer_may_be_a_url(text: str) -> None:
    settings = load_settings({}, {"PEERS": text})
    assert (settings.peers, settings.ignored) == ((Address("10.0.0.1", 7000),), {})


def test_service_link_in_a_flag_is_rejected() -> None:
    assert error_of({"client_port": "tcp://10.0.0.1:80"}, {}).startswith("--client-port 'tcp://10.0.0.1:80' is not")


def test_variable_that_a_flag_overrides_is_not_reported_as_ignored() -> None:
    assert load_settings({"client_port": "7000"}, {"CLIENT_PORT": "tcp://10.0.0.1:80"}).ignored == {}


def test_default_that_the_user_sets_is_explicit() -> None:
    assert load_settings({}, {"CLIENT_PORT": "80"}).explicit == {"client_port"}


def test_effective_values_are_listed_by_source() -> None:
    flags = {"client_port": "7000", "access_log": "yes", "max_fields": None}
    environ = {"CLIENT_PORT": "8000", "PEERS": "a, tcp://[::1]:5", "GOSSIP_INTERVAL": "", "LOG_LEVEL": "WARN"}
    environ |= {"TOMBSTONE_TTL": "1h", "MAX_STORE_BYTES": "64Mi"}
    found = load_settings(flags, environ).by_source()
    assert list(found) == ["flags", "environment", "defaults"]
    assert found["flags"] == {"CLIENT_PORT": 7000, "ACCESS_LOG": "on"}
    assert found["environment"] == {
        "PEERS": "a:46747,[::1]:5", "MAX_STORE_BYTES": 67_108_864, "TOMBSTONE_TTL": 3600.0, "LOG_LEVEL": "warning"
    }  # fmt: skip
    defaults = found["defaults"]
    assert (defaults["CLIENT_HOST"], defaults["GOSSIP_INTERVAL"]) == ("127.0.0.1,::1", 1.0)
    assert defaults["MY_POD_NAME"] == socket.gethostname()
    assert sorted(name for values in found.values() for name in values) == sorted(s.name for s in SETTINGS)
    assert list(load_settings({}, {}).by_source()) == ["defaults"]


@pytest.mark.parametrize(
    ("environ", "cluster"),
    [
        ({}, "gossipcar"),
        ({"SERVICE_DNS_NAME": "cars"}, "cars"),
        ({"SERVICE_DNS_NAME": "cars", "CLUSTER_NAME": "fleet"}, "fleet"),
    ],
)
def test_cluster_is_named_after_its_service_by_default(environ: dict[str, str], cluster: str) -> None:
    assert load_settings({}, environ).cluster_name == cluster


@pytest.mark.parametrize(("peer_port", "expected"), [("", 46747), ("7000", 7000), ("0", 46747)])
def test_peer_without_port_has_the_port_of_this_node(peer_port: str, expected: int) -> None:
    settings = load_settings({}, {"PEERS": "a", "PEER_PORT": peer_port})
    assert settings.peers == (Address("a", expected),)
    assert settings.default_peer_port == expected


def test_tombstones_must_outlast_ten_gossip_rounds() -> None:
    load_settings({}, {"GOSSIP_INTERVAL": "10", "TOMBSTONE_TTL": "100"})
    error = error_of({}, {"GOSSIP_INTERVAL": "10", "TOMBSTONE_TTL": "99"})
    assert error == Like("TOMBSTONE_TTL=99 ... at least 100 seconds, ... GOSSIP_INTERVAL")


@pytest.mark.parametrize(
    ("environ", "mebibytes"),
    [
        ({}, 8),
        ({"MAX_STORE_BYTES": "4Mi"}, 1),
        ({"MAX_STORE_BYTES": "20Mi"}, 2.5),
        ({"MAX_STORE_BYTES": "1Gi"}, 8),
        ({"MAX_VALUE_BYTES": "1Mi"}, 1),
        ({"MAX_VALUE_BYTES": "8Mi", "MAX_STORE_BYTES": "16Mi"}, 8),
    ],
)
def test_value_limit_defaults_to_an_eighth_of_the_store_from_1_to_8_mib(environ: dict[str, str], mebibytes) -> None:
    assert load_settings({}, environ).max_value_bytes == mebibytes * MIB


def test_value_limit_must_not_exceed_the_store() -> None:
    load_settings({}, {"MAX_VALUE_BYTES": "2000", "MAX_STORE_BYTES": "2000"})
    assert load_settings({}, {"MAX_STORE_BYTES": "2000"}).max_value_bytes == 1_048_576, "the default may"
    error = error_of({"max_value_bytes": "2001"}, {"MAX_STORE_BYTES": "2000"})
    assert error == "MAX_VALUE_BYTES=2001 is not allowed: give at most MAX_STORE_BYTES, 2000 bytes"


@pytest.mark.parametrize(
    ("environ", "port", "owner"),
    [
        ({"CLIENT_PORT": "7000", "PEER_PORT": "7000"}, "PEER_PORT=7000", "CLIENT_PORT"),
        ({"CLIENT_PORT": "46747"}, "PEER_PORT=46747", "CLIENT_PORT"),
        ({"PEER_PORT": "7000", "HEALTH_PORT": "7000"}, "HEALTH_PORT=7000", "PEER_PORT"),
        ({"CLIENT_PORT": "7000", "HEALTH_PORT": "7000"}, "HEALTH_PORT=7000", "CLIENT_PORT"),
        ({"CLIENT_PORT": "7000", "MEMCACHED_PORT": "7000"}, "MEMCACHED_PORT=7000", "CLIENT_PORT"),
        ({"PEER_PORT": "46748", "PEER_TLS_CERT": "tls.crt"}, "HEALTH_PORT=46748", "PEER_PORT"),
        ({"CLIENT_HOST": "10.0.0.1", "PEER_HOST": "0.0.0.0", "PEER_PORT": "80"}, "PEER_PORT=80", "CLIENT_PORT"),
        ({"CLIENT_HOST": "::", "PEER_HOST": "127.0.0.1", "PEER_PORT": "80"}, "PEER_PORT=80", "CLIENT_PORT"),
        ({"CLIENT_HOST": "10.0.0.1,::1", "PEER_HOST": "::1", "PEER_PORT": "80"}, "PEER_PORT=80", "CLIENT_PORT"),
    ],
)
def test_two_settings_must_not_share_a_port(environ: dict[str, str], port: str, owner: str) -> None:
    assert error_of({}, environ) == Like(f"{port} is not allowed: {owner} has it; ...")


@pytest.mark.parametrize(
    "environ",
    [
        {"CLIENT_PORT": "0", "PEER_PORT": "0", "HEALTH_PORT": "0", "MEMCACHED_PORT": "0"},
        {"CLIENT_HOST": "127.0.0.1", "PEER_HOST": "127.0.0.2", "PEER_PORT": "80"},
        {"CLIENT_HOST": "::1", "PEER_HOST": "0.0.0.0", "PEER_PORT": "80"},
        {"PEER_PORT": "46748"},
    ],
)
def test_settings_may_share_a_port_at_different_addresses(environ: dict[str, str]) -> None:
    load_settings({}, environ)


@pytest.mark.parametrize(
    ("environ", "refusal"),
    [
        ({}, ""),
        ({"REDIS_SCRIPTS": "off"}, "scripts are turned off"),
        ({"CLIENT_HOST": "::"}, Like("scripts are off, ... beyond localhost without a token")),
        ({"CLIENT_HOST": "::", "CLIENT_TOKEN_FILE": "tokens"}, ""),
        ({"CLIENT_HOST": "::", "REDIS_SCRIPTS": "on"}, ""),
    ],
)
def test_scripts_are_off_on_an_open_port_without_a_token(
    environ: dict[str, str], refusal: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gossip.config.settings.find_spec", lambda _: True)  # as if lupa were installed
    assert load_settings({}, environ).scripts_refusal.partition(";")[0] == refusal


def test_repeated_flag_for_peers_adds_to_the_list() -> None:
    parser = argparse.ArgumentParser()
    add_flags(parser)
    flags = vars(parser.parse_args(["--peers", "a:1", "--peers=b:2,c:3"]))
    assert load_settings(flags, {}).peers == (Address("a", 1), Address("b", 2), Address("c", 3))


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("db1:,cache/*", "a prefix has no wildcards, so write cache/"),
        ("*", "... no wildcards, ... such as cache/"),
        ("db1", "for database 1, write db1:"),
        ("DB12:*", "for database 12, write db12:"),
        ("db0:page:*", "... no prefix db0:, so write page:"),
        (
            "db0:",
            "... no prefix db0:, ... write db1:",
        ),
        ("my cache/", "give key prefixes, ... db1:,cache/"),
        ("db1:;cache/", "give key prefixes, ... db1:,cache/"),
        ("[db1:, cache/]", "give key prefixes, ... db1:,cache/"),
    ],
)
def test_mistaken_cache_prefix_gets_the_right_form(text: str, advice: str) -> None:
    assert error_of({}, {"CACHE_PREFIXES": text}) == Like(f"CACHE_PREFIXES={text} is not allowed: {advice}")


def test_cache_prefixes_exclude_allkeys_lru() -> None:
    assert error_of({}, {"CACHE_PREFIXES": "db1:", "EVICTION_POLICY": "allkeys-lru"}) == (
        Like("EVICTION_POLICY=allkeys-lru is not allowed with CACHE_PREFIXES, ... remove EVICTION_POLICY")
    )


POD, SERVICE = {"KUBERNETES_SERVICE_HOST": "10.96.0.1"}, {"SERVICE_DNS_NAME": "peers"}


@pytest.mark.parametrize(
    ("environ", "policy", "waits"),
    [
        (POD | SERVICE, "strict, the default in a pod with", "on, the default in a pod with"),
        (POD, "best-effort, the default outside a pod with", "off, the default outside a pod with"),
        (SERVICE, "best-effort, the default outside a pod with", "off, the default outside a pod with"),
        (POD | SERVICE | {"BOOTSTRAP_POLICY": "best-effort"}, "best-effort, from the environment", "on, the default"),
        (POD | SERVICE | {"WAIT_FOR_SUCCESSOR": "off"}, "strict, the default", "off, from the environment"),
    ],
)
def test_pod_with_a_service_keeps_the_map_unless_its_settings_say_otherwise(environ, policy, waits) -> None:
    explained = explain_pod_defaults(load_settings({}, environ))
    assert (explained["BOOTSTRAP_POLICY"][: len(policy)], explained["WAIT_FOR_SUCCESSOR"][: len(waits)]) == (
        policy,
        waits,
    )


@pytest.mark.parametrize(
    "environ", [{}, {"PEERS": "db"}, POD, SERVICE, {"PEER_ADMISSION": "discovered"}, {"CLIENT_TOKEN_FILE": "tokens"}]
)
def test_loopback_is_admitted_only_where_it_opens_nothing_new(environ) -> None:
    assert load_settings({}, environ).admits_loopback is (environ in ({}, {"PEERS": "db"}))
