"""Open ports and guessed names of settings get a warning; the variables of other programs get none."""

import pytest

from gossip.config.setting_warnings import find_guessed, find_setting_warnings
from gossip.config.settings import SETTINGS, SettingError, load_settings
from tests.support.messages import Like


def warnings(**environ):
    return [text for _, text in find_setting_warnings(load_settings({}, environ), environ)]


@pytest.mark.parametrize(
    ("variable", "setting"),
    [
        ("PEER", "PEERS"),
        ("MEMCACHE_PORT", "MEMCACHED_PORT"),
        ("max_store_bytes", "MAX_STORE_BYTES"),
        ("PEER_SECRET", "PEER_SECRET_FILE"),
        ("PEER_SECRET_PATH", "PEER_SECRET_FILE"),
        ("PEER_TLS_CERT_FILE", "PEER_TLS_CERT"),
        ("PEER_TLS_KEY_FILE", "PEER_TLS_KEY"),
        ("PEER_TLS_CA_FILE", "PEER_TLS_CA"),
        ("CLIENT_TOKEN", "CLIENT_TOKEN_FILE"),
        ("MAX_STORE_SIZE", "MAX_STORE_BYTES"),
        ("MAX_VALUE_SIZE", "MAX_VALUE_BYTES"),
        ("SERVICE_DNS", "SERVICE_DNS_NAME"),
        ("GOSSIPCAR_MAX_STORE_BYTES", "MAX_STORE_BYTES"),
        ("GOSSIPCAR_PEER_SECRET", "PEER_SECRET_FILE"),
    ],
)
def test_guessed_name_is_reported_without_its_value(variable, setting):
    environ = {variable: "hunter2", "PEER_HOST": "localhost", "MAX_STORE_BYTES": "8Mi"}
    assert warnings(**environ) == [Like(f"the environment variable {variable} is ignored; ... {setting}?")]
    assert "hunter2" not in warnings(**environ)[0]


@pytest.mark.parametrize("variable", ["GOSSIP_SECRET", "GOSSIP_SEEDS", "GOSSIPCAR_PORT", "gossipcar_token"])
def test_variable_with_our_prefix_is_reported_although_it_resembles_no_setting(variable):
    (warning,) = warnings(**{variable: "hunter2"}, PEER_HOST="localhost")
    assert (f"{variable} is ignored; --help" in warning, "hunter2" in warning) == (True, False)


@pytest.mark.parametrize(
    ("environ", "warning"),
    [
        ({"CLIENT_HOSTS": "0.0.0.0"},
         Like("CLIENT_HOSTS=0.0.0.0 has no effect: ... set CLIENT_HOST; ... write *")),
        ({"CLIENT_HOSTS": "shop,[::]"},
         Like("CLIENT_HOSTS=:: has no effect: ... set CLIENT_HOST; ... write *")),
        ({"CLIENT_HOSTS": "shop,127.0.0.1"}, None),
        ({"PEERS": "a:6379,b:6379"}, Like("PEERS has the port 6379, ... Redis clients: ... PEER_PORT")),
        ({"PEERS": "a:7000", "MEMCACHED_PORT": "7000"},
         Like("PEERS has the port 7000, ... memcached clients: ... PEER_PORT")),
        ({"PEERS": "a", "PEER_PORT": "6379"}, None),
        ({"CLUSTER_NAME": "$(NAMESPACE)/$(SERVICE)"},
         Like("CLUSTER_NAME contains an unexpanded $(NAMESPACE): ... an empty map")),
        ({"MY_POD_NAME": "$(POD)"}, Like("MY_POD_NAME contains an unexpanded $(POD): ... earlier in env")),
    ],
)  # fmt: skip
def test_value_that_was_meant_otherwise_is_reported(environ, warning):
    assert warnings(**environ, PEER_HOST="localhost") == ([warning] if warning else [])


def test_interval_that_looks_like_milliseconds_is_reported():
    warning = "GOSSIP_INTERVAL is 500 seconds; for milliseconds, write 500ms"
    assert warnings(GOSSIP_INTERVAL="500", PEER_HOST="localhost") == [warning]
    assert warnings(GOSSIP_INTERVAL="500ms", PEER_HOST="localhost") == []


def test_variables_of_kubernetes_and_of_other_programs_are_not_reported():
    names = "GOSSIPCAR_SERVICE GOSSIPCAR_READY_SERVICE "
    names += "MY_POD_NAMESPACE MY_POD_IPS MY_SERVICE_NAME SERVICE NAMESPACE POD_NAME HOST HOSTNAME PORT REDIS_URL"
    environ = dict.fromkeys(
        [*names.split(), "GOSSIPCAR_URL", "GOSSIPCAR_TOKEN_FILE", "PYTHON_VERSION", "MY_POD_HOST_IP"], "1"
    )
    words = {"_".join(setting.name.split("_")[:count]) for setting in SETTINGS for count in (1, 2)}
    for service in (*words, *(f"GOSSIPCAR_{word}" for word in words), "GOSSIPCAR", "GOSSIP"):
        environ |= dict.fromkeys((f"{service}_PORT", f"{service}_PORT_80_TCP"), "tcp://10.0.0.1:80")
        ends = "SERVICE_HOST SERVICE_PORT SERVICE_PORT_HTTP PORT_80_TCP_ADDR PORT_80_TCP_PORT PORT_80_TCP_PROTO"
        environ |= {f"{service}_{end}": "80" for end in ends.split()}
    assert find_guessed(environ) == {}


@pytest.mark.parametrize(
    ("host", "is_open"),
    [("::", True), ("0.0.0.0", True), ("localhost,10.0.0.1", True), ("localhost", False), ("127.0.0.9", False)],
)
def test_open_peer_port_without_secret_is_warned_about(host, is_open):
    warning = Like("anyone ... peer port ... (PEER_ADMISSION=any); set PEER_SECRET_FILE ...")
    assert warnings(PEER_HOST=host, PEER_ADMISSION="any") == [warning] * is_open
    assert warnings(PEER_HOST=host, PEER_ADMISSION="any", PEER_SECRET_FILE="secrets") == []


@pytest.mark.parametrize(
    ("environ", "count"),
    [({}, 0), ({"PEERS": "localhost:7001,127.0.0.1,[::1]"}, 0), ({"PEERS": "db"}, 1), ({"SERVICE_DNS_NAME": "a"}, 1)],
)
def test_default_admission_is_warned_about_only_if_it_trusts_another_machine(environ, count):
    assert len(warnings(**environ)) == count


def test_permissive_port_is_open_and_the_warning_names_admission():
    environ = {"PEER_SECRET_FILE": "secret", "PEER_SECRET_MODE": "Permissive", "SERVICE_DNS_NAME": "peers"}
    assert warnings(**environ) == [
        Like("the peer port is open, ... (PEER_ADMISSION); set PEER_SECRET_MODE=required ...")
    ]
    assert warnings(**environ, PEER_TLS_CERT="tls.crt") == []


def test_open_client_port_without_tokens_is_warned_about():
    environ = {"CLIENT_HOST": "0.0.0.0", "PEER_HOST": "localhost"}
    warning = Like("anyone ... client port ... set CLIENT_TOKEN_FILE")
    assert warnings(**environ) == [warning]
    assert warnings(**environ, CLIENT_TOKEN_FILE="tokens") == []


@pytest.mark.parametrize(
    ("values", "advice"),
    [
        ("false OFF 'no' None null 0 db1:,off", "leave it empty"),
        ("1 redis://localhost:6379/1 rediss://:hunter2@redis/1?x=y localhost:6379/1", "database 1, write db1:"),
        ("true On 16 redis://localhost redis://localhost/0 http://localhost:80/map", "or db1: for Redis' database 1"),
    ],
)
def test_cache_prefix_that_looks_like_something_else_gets_advice(values, advice):
    for value in values.split():
        (text,) = (text for text in warnings(CACHE_PREFIXES=value) if "CACHE_PREFIXES" in text)
        assert text.endswith(advice)
        assert "hunter2" not in text


def test_usual_cache_prefixes_get_no_warning():
    assert warnings(CACHE_PREFIXES="db1:,cache/,:1:,1:,v2,offers,no:,cache:1,flask_cache_,/pages/") == warnings()


@pytest.mark.parametrize("mode", ["allowed", "preferred", "required"])
def test_tls_mode_without_a_certificate_is_warned_about(mode):
    assert warnings(PEER_HOST="127.0.0.1", PEER_TLS_MODE=mode) == [
        Like(f"PEER_TLS_MODE={mode} has no effect ... PEER_TLS_CERT, PEER_TLS_KEY and PEER_TLS_CA ...")
    ]


@pytest.mark.parametrize(("mode", "is_open"), [("allowed", True), ("preferred", True), ("required", False)])
def test_peer_port_is_open_until_tls_is_required(mode, is_open):
    found = warnings(PEER_TLS_CERT="tls.crt", PEER_TLS_MODE=mode, PEER_ADMISSION="any")
    assert any(text.startswith("anyone who can connect to the peer port") for text in found) is is_open


def test_ready_list_needs_the_strict_policy_and_a_service_of_its_own():
    names = {"PEER_HOST": "127.0.0.1", "SERVICE_DNS_NAME": "peers", "READY_DNS_NAME": "ready"}
    assert warnings(**names, BOOTSTRAP_POLICY="strict") == []
    assert warnings(**names) == [Like("READY_DNS_NAME has no effect, ... BOOTSTRAP_POLICY=strict")]
    with pytest.raises(SettingError, match="READY_DNS_NAME=peers is not allowed: SERVICE_DNS_NAME has it"):
        warnings(**names | {"READY_DNS_NAME": "peers"})
