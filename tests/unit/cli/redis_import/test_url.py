"""The URL of `import redis://…`: its forms, and errors without passwords."""

import random
import string
from urllib.parse import quote

import pytest

from gossip.cli import WrongUsage
from gossip.cli.redis_import.url import RedisUrl, Tls, parse_url
from gossip.cli.source_argument import names_server
from gossip.parsing.address import Address
from tests.support.commands import run

HOST = Address("host", 6379)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("redis://host", RedisUrl(HOST)),
        ("REDIS://host/", RedisUrl(HOST)),
        (" valkey://host:6379\r\n", RedisUrl(HOST)),
        ("redis://host/0", RedisUrl(HOST, 0)),
        ("redis://host/3/", RedisUrl(HOST, 3)),
        ("redis://[::1]:7000/1", RedisUrl(Address("::1", 7000), 1)),
        ("redis://my_redis.default.svc.:1", RedisUrl(Address("my_redis.default.svc.", 1))),
        ("redis://:pw@host", RedisUrl(HOST, password=b"pw")),
        ("redis://:@host", RedisUrl(HOST)),
        ("redis://ann:pw@host", RedisUrl(HOST, user=b"ann", password=b"pw")),
        ("redis://ann@example.org:p@s:s+@host", RedisUrl(HOST, user=b"ann@example.org", password=b"p@s:s+")),
        ("redis://:p%40w%2F@host", RedisUrl(HOST, password=b"p@w/")),
        ("rediss://host", RedisUrl(HOST, tls=Tls())),
        ("valkeys://host?ssl_cert_reqs=required", RedisUrl(HOST, tls=Tls())),
        ("rediss://host?ssl_cert_reqs=None", RedisUrl(HOST, tls=Tls(verifies=False, checks_hostname=False))),
        ("rediss://host?ssl_check_hostname=false", RedisUrl(HOST, tls=Tls(checks_hostname=False))),
        ("rediss://host?ssl_ca_certs=%2Ftls/a@b.crt", RedisUrl(HOST, tls=Tls(ca_file="/tls/a@b.crt"))),
    ],
)
def test_url_is_parsed(text, expected):
    assert names_server(text)
    assert parse_url(text, {}) == expected


def test_password_may_come_from_the_environment_but_that_of_the_url_wins():
    environment = {"REDISCLI_AUTH": "p%40"}
    assert parse_url("redis://ann@host", environment) == RedisUrl(HOST, user=b"ann", password=b"p%40")
    assert parse_url("redis://:own@host", environment).password == b"own"


@pytest.mark.slow
def test_any_password_is_found_if_it_is_encoded():
    choose = random.Random(1)
    for _ in range(2000):
        password = "".join(choose.choices(string.punctuation + "@:/?%09af é", k=choose.randint(1, 12)))
        user, rest = choose.choice(["", "ann"]), choose.choice(["", "/", ":6379/0"])
        url = parse_url(f"redis://{user}:{quote(password, safe='')}@host{rest}", {})
        assert (url.address, url.user, url.password) == (HOST, user.encode(), password.encode())


def test_any_text_is_parsed_or_refused():
    choose, parsed = random.Random(2), 0
    pieces = [*":/@?&=[]%#, \n\0\udcff", "::1", "host", "99999", "0", "db=", "ssl=", "%ff", "²"]
    for _ in range(5000):
        try:
            parse_url("redis://" + "".join(choose.choices(pieces, k=choose.randint(0, 6))), {})
        except WrongUsage:
            continue
        parsed += 1
    assert parsed > 0


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["import", "redsi://:s3cret@host"], "no URL of a Redis"),
        (["import", "redis:/:s3cret@host"], "its form is redis://"),
        (["import", "REDIS_URL=redis://:s3cret@host"], "no URL of a Redis"),
        (["import", "host:6379,password=s3cret"], "no URL of a Redis"),
        (["import", "host:6379"], "which has the form redis://"),
        (["import", "redis://:s3cret"], "the URL needs one valid host"),
        (["import", "redis://ann:s3cret"], "the URL needs one valid host"),
        (["import", "redis://:s3cret@host:99999"], "the URL needs one valid host"),
        (["import", "redis://:s3cret@a:1,b:2"], "the URL needs one valid host"),
        (["import", "redis://:s3cret/@host"], "percent-encode"),
        (["import", "redis://ann:12#s3cret@host"], "percent-encode"),
        (["import", "redis://:[s3cret@host"], "percent-encode"),
        (["import", "redis://ann:12/3?s3cret=b@host"], "unknown or repeated option"),
        (["import", "redis://:s3cret@host?ssl=true"], "unknown or repeated option"),
        (["import", "redis://:s3cret@host?tls"], "unknown or repeated option"),
        (["import", "redis://:s3cret@host?db=1"], "unknown or repeated option"),
        (["import", "redis://:s3cret@host?ssl_ca_certs=ca.crt"], "only rediss://"),
        (["import", "rediss://host?password=s3cret"], "takes options: ssl_ca_certs, "),
        (["import", "rediss://host?ssl_cert_reqs=none&ssl_cert_reqs=s3cret"], "repeated option"),
        (["import", "rediss://host?ssl_cert_reqs=s3cret"], "must be required, optional or none"),
        (["import", "rediss://host?ssl_check_hostname="], "must be true or false"),
        (["import", "redis+sentinel://:s3cret@host/main"], "has the form redis://"),
        (["import", "redis+cluster://:s3cret@host"], "has the form redis://"),
        (["import", "rediss://:s3cret@host?ssl_ca_certs=/none"], "ssl_ca_certs: No such file or directory"),
        (["import", "redis://:my", "s3cret@host"], "unrecognized arguments: ...; name one file"),
        (["import", "redis://host", "-a", "s3cret"], "unrecognized arguments: -a ...;"),
        (["import", "redis://host", "-as3cret", "--pass=s3cret"], "unrecognized arguments: -a --pass;"),
        (["import", "--wait", "redis://:s3cret\\@host"], "<URL> must be a number of peers"),
        (["import", "--check=redis://:s3cret@host"], "ignored explicit argument <URL>"),
        (["import", "--url=redis://:s3cret@host"], "--url names a node"),
        (["get", "a", "--url=redis://:s3cret@host"], "<URL> is not the URL of a node"),
        (["import", "--skip_existing", "redis://:s3cret@host"], "the closest option is --skip-existing"),
        (["import", "--check", "redis://:s3cret@host", "--eviction-policy=allkeys-lru"], "so set EVICTION_POLICY;"),
        (["check", "redis://:s3cret@host"], "invalid choice: 'check'"),
        (["export", "redis://:s3cret@host"], "export writes only files"),
        (["import", "--check", "host"], "server as redis://HOST"),
        (["import", "--prune=a", "redis://:s3cret@host"], "--prune needs a file"),
        (["redis://:s3cret@host"], "invalid choice: <URL>"),
        (["keys", "redis://:s3cret@host"], "unrecognized arguments: <URL>;"),
    ],
)
def test_mistake_is_explained_without_the_password(arguments, reason):
    status, output, errors = run(arguments, {})
    assert (status, output) == (2, b"")
    assert reason in errors
    assert "s3cret" not in errors


def test_file_that_exists_is_no_url(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "map@12:00").touch()
    assert not any(map(names_server, ["map@12:00", "redis.jsonl", "backups/redis", "-"]))


@pytest.mark.parametrize("argument", ["host:6379?auth=hunter2", "host?pass=hunter2", "host:6379,password=hunter2"])
def test_address_without_a_scheme_keeps_its_password_out_of_the_error(argument):
    _, _, errors = run(["import", argument], {})
    assert "no URL of a Redis" in errors
    assert "hunter2" not in errors


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (["--url", "redis://host"], "the argument: import redis://HOST"),
        (["redis://host", "--dry-run"], "unrecognized arguments: --dry-run"),
    ],
)
def test_misplaced_url_or_unknown_option_is_named(arguments, advice):
    status, _, errors = run(["import", *arguments], {})
    assert (status, advice in errors) == (2, True)
