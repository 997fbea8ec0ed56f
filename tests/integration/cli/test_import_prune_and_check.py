"""`import --prune` makes a part of the map equal to a file. `import --check` judges a file as a node would."""

import gzip
import json

import pytest
import requests

from tests.support.commands import doctor, run, run_command
from tests.support.config_map import mount_config_map
from tests.support.messages import Like
from tests.support.nodes import wait_until

SEEDS = '{\n"flags/a": "on",\n"flags/ö &+": 1\n}\n'
EXPORT = """{"format": "gossipcar-export", "version": 1}
{"Key": "flags/a", "value": "on"}

{"value": "1", "key": "flags/\\u00f6 &+"}
{"end": true, "keys": 2}
"""
BEFORE = ["config/a", "flags/a", "flags/old ü&k=session", "session"]


@pytest.fixture(autouse=True)
def _map_and_folder(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    client.delete(*client.keys())
    client.put_many(dict.fromkeys(BEFORE, "1"))


@pytest.fixture
def import_file(node, tmp_path):
    def run_import(content, *options):
        (tmp_path / "FILE").write_bytes(content.encode() if isinstance(content, str) else content)
        return run_command(node.url, "import", "FILE", *options)

    return run_import


def check(**environ):
    return run(["import", "--check", "FILE"], environ)


@pytest.mark.parametrize(("text", "kind"), [(SEEDS, b"seed file"), (EXPORT, b"export")])
def test_keys_that_the_file_lacks_are_deleted_under_the_prefix(text, kind, client, import_file):
    packed = [gzip.compress(text.encode())] if kind == b"export" else []
    for content in (text, "\ufeff" + text.replace("\n", "\r\n"), text.encode("utf-16"), *packed):
        client.put(BEFORE[2], "1")
        assert import_file(content)[:2] == (0, b"imported 2 keys\n")
        assert import_file(content, "--prune", "flags/") == (0, b"imported 2 keys; pruned 1 key\n", "")
        assert [*client.keys()] == ["config/a", "flags/a", "flags/ö &+", "session"]
        assert check() == (0, b"a valid %b with 2 keys\n" % kind, "")


def test_skipped_key_of_the_file_stays_untouched(client, import_file):
    etag = client.entry("flags/a").etag
    assert import_file('{"flags/a": 2}', "--prune=flags/", "--skip-existing")[0] == 0
    assert [(key, entry.etag) for key, entry in client.entries("flags/")] == [("flags/a", etag)]


def test_many_keys_and_several_prefixes(client, import_file):
    import_file(json.dumps({f"flags/{number}": 1 for number in range(2200)}))
    half = json.dumps({f"flags/{number}": 1 for number in range(1100)})
    assert import_file(half, "--prune=flags/")[1] == b"imported 1,100 keys; pruned 1,102 keys\n"
    assert import_file("{}", "--prune=flags/", "--prune=config/")[1] == b"imported 0 keys; pruned 1,101 keys\n"
    assert [*client.keys()] == ["session"]


@pytest.mark.parametrize(
    "content",
    [
        *("".join(text.splitlines(True)[:lines]) for text in (SEEDS, EXPORT) for lines in range(text.count("\n"))),
        pytest.param(gzip.compress(SEEDS.encode())[:-4], id="gzip"),
        EXPORT + EXPORT,
        EXPORT.replace('"value": "1"', '"base64": "?"'),
        '{"flags/a": 1, "flags/sale": {"value": "on", "TTL": 5}}',
    ],
)
def test_damaged_file_deletes_nothing_and_the_check_gives_the_same_error(content, client, import_file):
    status, _, error = import_file(content, "--prune=flags/")
    assert (status, len(client.get_many(BEFORE))) == (4, 4)
    assert check() == (4, b"", error.rpartition(" (")[0] + "\n")


@pytest.mark.parametrize(
    ("prefix", "status", "message"),
    [("", 2, "an empty prefix"), ("flags/*", 2, "leave the * out"), ("'flags/'", 0, "no key begins with \"'flags/'\"")],
)
def test_mistaken_prefix_is_named(prefix, status, message, client, import_file):
    result = import_file("{}", "--prune", prefix)
    assert (result[0], message in result[2], [*client.keys()]) == (status, True, BEFORE)


def test_unacked_import_prunes_and_says_so(import_file):
    status, output, error = import_file(SEEDS, "--prune=flags/", "--wait=1", "--timeout=0.01")
    assert (status, output, "too few peers acked" in error) == (1, b"imported 2 keys; pruned 1 key\n", True)
    assert import_file("{}", "--prune=flags/", "--wait=1", "--timeout=0.01")[0] == 1


def test_check_warns_and_takes_its_limits_from_the_environment(tmp_path):
    (tmp_path / "FILE").write_text(json.dumps({"flags/a": "20", "b": "x" * 1024}))
    assert check()[::2] == (
        0,
        Like('gossipcar: warning: FILE: the flag \'a\' ... despite its quotes; ... "\\"1.10\\""'),
    )
    status, _, error = check(MAX_STORE_BYTES="1024")
    assert (status, error.splitlines()[1]) == (1, "gossipcar: FILE does not fit into MAX_STORE_BYTES=1024")


@pytest.mark.parametrize("text", ['{"beta": true, "new_search": false}', '{"beta": "Off", "limit": 3}'])
def test_file_whose_keys_lack_the_prefix_deletes_nothing_and_fails_the_check(text, client, import_file):
    cause = "write 'flags/beta' in place of 'beta'"
    cause += ", or set SEED_PREFIX=flags/ (for import, --seed-prefix flags/)"
    status, _, error = import_file(text, "--prune=config/", "--prune=flags/")
    assert (status, [*client.keys()]) == (4, BEFORE)
    assert error == (
        Like(
            "gossipcar: FILE: ... "
            "config/ and flags/, and keep none ('config/a', 'flags/a', 'flags/old ü&k=session'); ... "
            f"{cause}; ... {{}} ... (nothing was imported)"
        )
    )
    for status, _, error in (
        run(["import", "--check", "FILE", "--prune=flags/"], {}),
        check(MANAGED_PREFIXES="flags/"),
    ):
        assert (status, cause in error) == (4, True)
    assert check() == (0, b"a valid seed file with 2 keys\n", "")


def test_file_that_has_a_live_flag_without_its_prefix_deletes_nothing(client, import_file):
    status, _, error = import_file('{"a": 20, "config/a": 1}', "--prune=flags/")
    assert (status, "write 'flags/a' in place of 'a'" in error, [*client.keys()]) == (4, True, BEFORE)


@pytest.mark.parametrize(
    ("text", "prefix"), [('{"a": true, "config/a": 2}', "flags/"), ('{"flags/a": true, "a": 2}', "config/")]
)
def test_file_whose_keys_lack_one_of_two_prefixes_deletes_nothing_and_fails_the_check(
    text, prefix, client, import_file
):
    for status, _, error in (
        import_file(text, "--prune=config/", "--prune=flags/"),
        check(MANAGED_PREFIXES="config/,flags/"),
    ):
        assert (status, error) == (4, Like(f"... under {prefix}, ... write '{prefix}a' in place of 'a', ..."))
    assert {key: entry.value for key, entry in client.entries()} == dict.fromkeys(BEFORE, b"1")


@pytest.mark.parametrize("is_export", [False, True])
def test_one_of_two_prefixes_is_emptied_only_as_the_refusal_advises(is_export, node, client, import_file):
    text, options = export_of(["config/a"]) if is_export else '{"config/a": 2}', ["--prune=config/", "--prune=flags/"]
    status, _, error = import_file(text, *options)
    assert (status, "`gossipcar delete --prefix flags/`" in error, [*client.keys()]) == (4, True, BEFORE)
    assert run_command(node.url, "delete", "--prefix", "flags/")[0] == 0
    assert (import_file(text, *options)[0], client.get("config/a")) == (0, b"2")


def test_prefix_within_another_is_not_judged_alone(client, import_file):
    client.put("flags/older", "1")
    assert import_file(SEEDS, "--prune=flags/", "--prune=flags/old")[:2] == (0, b"imported 2 keys; pruned 2 keys\n")


def test_last_key_of_a_second_prefix_can_be_removed(client, import_file):
    options = "--prune=flags/", "--prune=config/"
    assert import_file('{"flags/a": false}', *options)[:2] == (0, b"imported 1 key; pruned 2 keys\n")
    assert [*client.keys()] == ["flags/a", "session"]
    warning = Like("gossipcar: warning: FILE: no key begins with 'config/', ...")
    assert run(["import", "--check", "FILE", *options], {})[::2] == (0, warning)


def export_of(keys):
    records = [{"key": key, "value": "2"} for key in keys]
    lines = [{"format": "gossipcar-export", "version": 1}, *records, {"end": True, "keys": len(records)}]
    return "".join(f"{json.dumps(line)}\n" for line in lines)


@pytest.mark.parametrize(
    "text",
    [
        '{"message": "Not Found"}',
        '{"config/new": 1, "session": "bob"}',
        export_of([]),
        export_of(["session", *(f"config/{number}" for number in range(1100))]),
    ],
    ids=["unrelated", "other keys", "empty export", "export"],
)
def test_file_that_keeps_no_key_changes_nothing(text, node, client):
    status, output, error = run_command(node.url, "import", "--prune=config/", stdin=text.encode())
    assert (status, output, "under config/, and keep none ('config/a'); " in error) == (4, b"", True)
    assert {key: entry.value for key, entry in client.entries()} == dict.fromkeys(BEFORE, b"1")


@pytest.mark.parametrize("options", [[], ["--prune=config/"]], ids=["one prefix", "two prefixes"])
def test_export_whose_last_batch_keeps_a_key_is_imported_whole(options, node):
    text = export_of(["config/a", *(f"b/{number}" for number in range(1100)), "flags/a"])
    result = run_command(node.url, "import", "--prune=flags/", *options, stdin=text.encode())
    assert result == (0, b"imported 1,102 keys; pruned 1 key\n", "")


def test_export_that_is_too_large_to_hold_back_changes_nothing_and_its_advice_works(client, import_file, monkeypatch):
    monkeypatch.setattr("gossip.cli.prune.MAX_HELD_BYTES", 100)
    text = export_of([*(f"flags/{number}" for number in range(1100)), "flags/a"])
    status, _, error = import_file(text, "--prune=flags/")
    assert (status, "import it without --prune first" in error, [*client.keys()]) == (4, True, BEFORE)
    assert import_file(text)[0] == 0
    assert import_file(text, "--prune=flags/")[1] == b"imported 1,101 keys; pruned 1 key\n"


def test_only_leaves_the_other_keys_of_a_seed_file_alone(client, import_file):
    text = '{"flags/a": 2, "config/b": 2, "session": 2}'
    assert import_file(text, "--only=flags/", "--only=config/") == (0, b"imported 2 keys\n", "")
    assert [client.get(key) for key in json.loads(text)] == [b"2", b"2", b"1"]
    assert run(["import", "--check", "FILE", "--only=flags/"], {}) == (0, b"a valid seed file with 3 keys\n", "")


@pytest.mark.parametrize(
    ("text", "options", "status", "message"),
    [
        (EXPORT, ["--only=flags/"], 2, "only a seed file or folder takes --only; "),
        (SEEDS, ["--only="], 2, "an empty prefix"),
        (SEEDS, ["--only=config/", "--prune=flags/"], 2, "--prune 'flags/' would delete keys that --only leaves out"),
        (SEEDS, ["--only=config/", "--prune=config/"], 4, "and keep none"),
    ],
)
def test_mistaken_use_of_only_changes_nothing(text, options, status, message, client, import_file):
    result = import_file(text, *options)
    assert (result[0], message in result[2]) == (status, True)
    assert {key: entry.value for key, entry in client.entries()} == dict.fromkeys(BEFORE, b"1")


def test_empty_folder_deletes_nothing_and_fails_the_check(node, client, tmp_path):
    mount_config_map(tmp_path / "FOLDER", {})
    options = "FOLDER", "--seed-prefix=flags/", "--prune=flags/"
    for status, _, error in (run_command(node.url, "import", *options), run(["import", "--check", *options], {})):
        assert (status, "that the ConfigMap exists" in error, [*client.keys()]) == (4, True, BEFORE)


def test_check_and_doctor_warn_of_a_doubled_prefix(tmp_path):
    (tmp_path / "FILE").write_text('{"flags/a": true}')
    warning = "FILE: its keys have flags/ already; ..."
    assert check(SEED_PREFIX="flags/")[::2] == (0, Like(f"gossipcar: warning: {warning}"))
    assert doctor("--seed-file=FILE", "--seed-prefix=flags/").about("input") == [Like(f"warning input: SEED_{warning}")]


def test_seed_prefix_goes_before_the_keys_of_a_file_or_a_folder(node, client, tmp_path):
    (tmp_path / "FILE").write_text('{"a": false, "new": 3}')
    mount_config_map(tmp_path / "FOLDER", {"a": b"false\n", "new": b"3"})
    for name in ("FILE", "FOLDER"):
        client.put_many(dict.fromkeys(BEFORE, "1"))
        options = name, "--seed-prefix=flags/", "--prune=flags/"
        assert run_command(node.url, "import", *options) == (0, b"imported 2 keys; pruned 1 key\n", "")
        assert {key: entry.value for key, entry in client.entries("flags/")} == {"flags/a": b"false", "flags/new": b"3"}
        by_environ = run(["import", "--check", name], {"SEED_PREFIX": "flags/", "MANAGED_PREFIXES": "flags/"})
        assert run(["import", "--check", *options], {}) == by_environ == (0, b"a valid seed file with 2 keys\n", "")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["FILE", "--seed-prefix=a/"], "only a seed file or folder takes --seed-prefix"),
        (["redis://127.0.0.1:1", "--seed-prefix=a/"], "only a seed file or folder takes --seed-prefix"),
        (["FILE", "--seed-prefix=a/*"], "a prefix has no wildcards, so write a/"),
        (["."], "add --seed-prefix"),
    ],
)
def test_export_takes_no_seed_prefix_and_a_folder_needs_one(arguments, message, node, client, tmp_path):
    (tmp_path / "FILE").write_text(EXPORT)
    for status, _, error in (run_command(node.url, "import", *arguments), run(["import", "--check", *arguments], {})):
        assert (status, message in error, [*client.keys()]) == (2, True, BEFORE)
    assert check(SEED_PREFIX="a/") == (0, b"a valid export with 2 keys\n", "")


def test_last_flag_can_be_removed(client, import_file):
    assert import_file("{}", "--prune=flags/")[0] == 0
    assert [*client.keys()] == ["config/a", "session"]
    warning = Like("gossipcar: warning: FILE: no key begins with 'flags/', ...")
    assert run(["import", "--check", "FILE", "--prune=flags/"], {})[::2] == (0, warning)


@pytest.mark.parametrize(
    "text",
    [
        '{"flags/a": {"value": "on", "expiry": 1700000000000000}, "flags/b": 1}',
        EXPORT.replace('"on"', '"on", "Expiry": 1700000000000000').replace("\\u00f6 &+", "b"),
    ],
)
def test_flag_that_has_expired_in_the_file_goes_only_by_pruning(text, client, import_file):
    assert import_file(text, "--prune=flags/")[0] == 4  # an expired key is not kept
    assert (import_file(text)[1], client.get("flags/a")) == (b"imported 1 key; 1 had expired\n", b"1")
    assert import_file(text, "--prune=flags/")[1] == b"imported 1 key; 1 had expired; pruned 2 keys\n"
    assert [*client.keys("flags/")] == ["flags/b"]


@pytest.mark.parametrize("length", [5000, 32_000])
def test_keys_that_are_too_long_for_a_url_are_pruned(length, client, import_file):
    client.put_many({f"flags/{number:03}{'é' * length}": "1" for number in range(12)})
    client.put_many({f"flags/0{number:03}": "1" for number in range(995)})
    assert import_file('{"flags/a": 1}', "--prune=flags/") == (0, b"imported 1 key; pruned 1,008 keys\n", "")
    assert [*client.keys()] == ["config/a", "flags/a", "session"]
    client.put_many({"é" * length: "1"})
    assert (client.delete("é" * length), client.delete("é" * length)) == (True, False)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("---\nbeta: true\n", "not valid JSON"),
        ("BETA=true\n", "not valid JSON"),
        ('# flags\n{"flags/a": 1}', "remove the comment"),
        ('["flags/a"]', "it is no JSON object"),
    ],
)
def test_import_check_and_node_explain_a_text_in_the_same_words(text, cause, import_file):
    imported = import_file(text)[2].removesuffix(" (nothing was imported)\n")
    (of_node,) = [line for line in doctor("--seed-file=FILE").about("settings") if line.startswith("wrong")]
    reason = of_node.partition("cannot be used: ")[2]
    assert (cause in reason, f"as a seed file: {reason}; import takes" in imported, check()[2]) == (
        True,
        True,
        f"{imported}\n",
    )


def test_number_with_the_type_string_is_named(tmp_path):
    (tmp_path / "FILE").write_text('{"flags/v": {"type": "string", "value": "1.10"}, "flags/n": {"value": "20"}}')
    (line,) = check()[2].splitlines()
    assert line.startswith("gossipcar: warning: FILE: the flag 'v' is a number")


def test_boolean_flag_that_becomes_empty_is_named_until_it_is_repaired(node, client):
    def put(key, value):
        response = requests.put(f"{node.url}/map/{key}", data=value, timeout=10)
        named = [each["text"] for each in json.loads(node.stats()["warnings"]) if "is now empty" in each["text"]]
        return response.ok, "is now empty" in response.headers.get("Warning", ""), named

    warning = "the flag 'beta' is now empty"
    client.put_many({"flags/beta": "on", "flags/banner": "Sale", "beta": "on"})
    assert [put(key, "") for key in ("flags/banner", "flags/fresh", "beta")] == [(True, False, [])] * 3
    assert (put("flags/beta", False), client.get("flags/beta")) == ((True, True, [Like(f"{warning}, ...")]), b"")
    assert put("flags/beta", False)[2] == [Like(f"{warning}, ...")]
    wait_until(lambda: warning in node.log)
    assert put("flags/beta", "false") == (True, False, [])
