"""A file that would delete the keys under a managed prefix, and keep none of them, is refused."""

import pytest

from tests.support.messages import Like
from tests.unit.seeds.pods import A

LIVE = {"flags/beta": "on", "flags/pay:card": "on", "canary/flags/beta": "off", "canary/limit": "5", "legacy:a:b": "1"}
OTHER = {"flags/other": "on"}


def join(cluster, prefixes, file, seed_prefix=""):
    """Returns a pod with this file that has copied `LIVE` from a pod without managed keys, and has turned ready."""
    cluster.start(LIVE, prefixes=())
    pod = cluster.join(file, tuple(prefixes.split()), seed_prefix=seed_prefix)
    pod.api.node.seeds._apply()
    pod.managed.follow()
    return pod


def keys_of(pod):
    return {key.decode() for key, value in pod.api.values().items() if value and key[0]}


@pytest.mark.parametrize(
    ("prefixes", "file", "deleted"),
    [
        ("flags/", {"flags/beta": False, "flags/new": 1}, {"flags/pay:card"}),
        ("flags/ canary/", {"flags/beta": False, "canary/limit": 1}, {"flags/pay:card", "canary/flags/beta"}),
        ("flags/ legacy:", {"flags/beta": False, "flags/pay:card": True}, {"legacy:a:b"}),
        ("flags/ legacy:", {"flags/beta": False, "flags/pay:card": True, "legacy:c": 1, "d": 1}, {"legacy:a:b"}),
        ("flags/ config/", {"flags/beta": False, "greeting": "hello"}, {"flags/pay:card"}),
        ("canary/ canary/flags/", {"canary/limit": 1}, {"canary/flags/beta"}),
        ("flags/ legacy:", {}, {"flags/beta", "flags/pay:card", "legacy:a:b"}),
        ("config/", {"config/new": 1}, set()),
        ("config/", {"beta": True}, set()),
    ],
)
def test_file_that_empties_no_prefix_or_drops_its_only_key_or_says_so_is_applied(cluster, prefixes, file, deleted):
    pod = join(cluster, prefixes, file)
    assert (keys_of(pod), pod.report("warnings"), pod.gauge) == (LIVE.keys() - deleted | file.keys(), [], 0)


@pytest.mark.parametrize(
    ("prefixes", "seed_prefix", "file", "cause"),
    [
        ("flags/", "", {"new": True}, "in place of 'new', or set SEED_PREFIX=flags/"),
        ("flags/", "", {"pay:card": 1}, "write 'flags/pay:card' in place of 'pay:card'"),
        ("flags/ canary/", "", {"a": 1, "limit": 1}, "write 'canary/limit' in place of 'limit'"),
        ("flags/", "", {"flags/new": 1, "beta": 1}, "write 'flags/beta' in place of 'beta'"),
        ("flags/", "flags", {"new": True}, "seed prefix, in place of 'flags'"),
        ("flags/", "flag/", {"beta": 1}, "seed prefix, in place of 'flag/'"),
        ("flags/", "flags/", {"flags/beta": True}, "its keys have flags/ already; "),
        ("legacy:", "", {"feature:checkout": True}, "keep none ('legacy:a:b'); to replace"),
        ("flags/ config/", "", {"config/new": 1}, "keep none ('flags/beta', 'flags/pay:card'); to replace"),
        ("flags/ canary/", "", {"canary/limit": 1, "beta": True}, "write 'flags/beta' in place of 'beta'"),
        ("flags/ canary/", "", {"canary/limit": 1, "new": True}, "write 'flags/new' in place of 'new'"),
        ("flags/ canary/", "", {"canary/limit": 1, "flag/beta": True}, "under flags/, and keep none ('flags/beta', "),
        ("flags/ canary/", "", {"flags/beta": 1}, "under canary/, and keep none ('canary/flags/beta', 'canary/limit')"),
        ("flags/ legacy:", "", {"flags/beta": 1, "a:b": 1}, "write 'legacy:a:b' in place of 'a:b'"),
        ("flags/ legacy:", "", {"legacy:c": 1, "flags/new": 1}, "under flags/ and legacy:, and keep none"),
        ("flags/", "", {"flags/beta": {"value": "on", "expiry": 1_600_000_000_000_001}}, "'); to replace"),
    ],
)
def test_new_pod_with_a_file_that_empties_a_prefix_changes_no_managed_key(cluster, prefixes, seed_prefix, file, cause):
    pod = join(cluster, prefixes, file, seed_prefix)
    (warning,) = pod.report("warnings")
    managed = {key for key in keys_of(pod) ^ LIVE.keys() if key.startswith(tuple(prefixes.split()))}
    assert (managed, cause in warning, pod.gauge) == (set(), True, 1)


def test_refusal_says_how_to_replace_all_flags(cluster):
    pod = cluster.start(A)
    pod.mount(OTHER)
    cluster.step()
    assert pod.report("warnings") == [
        Like(
            "SEED_FILE is not applied, ... under flags/, and keep none ('flags/beta', 'flags/limit', 'flags/old'); "
            "... says {} ..."
        )
    ]


TWO_PREFIXES, CONFIG = ("config/", "flags/"), {"config/x": "1"}


def test_running_pod_keeps_its_flags_if_only_they_lack_their_prefix(cluster):
    pod = cluster.start({"flags/a": "on", "flags/b": "on"} | CONFIG, TWO_PREFIXES)
    pod.mount({"a": True, "config/x": 2})
    cluster.step()
    pod.api.node.seeds.tick()
    refusal, drift = pod.report("warnings")
    assert (pod.flags, pod.store.get(b"config/x").value, pod.gauge) == ({"flags/a": "on", "flags/b": "on"}, b"1", 1)
    assert refusal == Like(
        "... under flags/, and keep none ('flags/a', 'flags/b'); ...`gossipcar delete --prefix flags/`"
    )
    assert "{}" not in refusal, "that file would empty config/, too"
    assert ("'a' (no value)" in drift, "keeps" in drift) == (True, False)


@pytest.mark.parametrize("step", [{"flags/old": "on"}, "delete"], ids=str)
def test_one_of_two_prefixes_can_be_emptied_on_purpose(cluster, step):
    pod = cluster.start(A | CONFIG, TWO_PREFIXES)
    pod.mount(CONFIG)
    cluster.step()
    assert pod.flags == A
    if step == "delete":
        pod.api.delete("/keys?prefix=flags/")
    else:
        pod.mount(step | CONFIG)
        cluster.step()
        pod.mount(CONFIG)
    cluster.step()
    assert (keys_of(pod), pod.report("warnings")) == ({"config/x"}, [])


@pytest.mark.parametrize("step", [OTHER | {"flags/old": "on"}, {}, "delete"], ids=str)
def test_all_flags_can_be_replaced_on_purpose_and_lagging_pods_warn_of_nothing(cluster, three, step):
    if step == "delete":
        three[0].api.delete("/keys?prefix=flags/")
    else:
        three[0].mount(step)
    cluster.step()
    three[0].mount(OTHER)
    for _ in range(2):
        cluster.step()
    assert (cluster.flags, [pod.report("warnings") for pod in three]) == (OTHER, [[]] * 3)


def test_older_file_is_refused_once_it_would_win_and_stays_so_between_two_searches(cluster):
    old = cluster.start(A)
    canary = cluster.join({})
    cluster.step()
    canary.mount(OTHER)
    cluster.step()
    assert old.gauge == 0
    cluster.pods.remove(canary)
    cluster.wait(120)
    cluster.step()
    old.managed.follow(gone=())
    assert (old.flags, old.gauge) == (OTHER, 1)


def test_file_that_was_applied_to_an_empty_map_does_not_delete_all_seeds_of_a_later_pod(cluster):
    pod = cluster.start({"greeting": "hello"})
    cluster.sync([pod, cluster.start(A, prefixes=())])
    pod.managed.follow()
    assert (pod.flags, pod.gauge) == (A, 1)


@pytest.mark.parametrize(
    ("seed_prefix", "file", "warning"),
    [
        ("flags/", {"flags/beta": True}, "its keys have flags/ already"),
        ("", {"beta": True}, "none of its keys is under MANAGED_PREFIXES"),
        ("flags/", {"beta": True, "flags": 1}, ""),
        ("", {}, ""),
    ],
)
def test_doubled_or_missing_prefix_gets_a_warning_on_an_empty_map(cluster, seed_prefix, file, warning):
    pod = cluster.start(file, seed_prefix=seed_prefix)
    texts = [each.text.removeprefix("SEED_FILE: ") for each in pod.api.status.warnings()]
    assert [text[: len(warning)] for text in texts] == ([warning] if warning else [])


@pytest.mark.parametrize("text", ['{"flags/beta": ', None], ids=["broken", "missing"])
def test_gauge_shows_a_file_with_which_no_pod_starts_also_without_managed_keys(cluster, text):
    pod, gauges = cluster.start(A, prefixes=()), []
    for content in (A, text, A):
        pod.path.unlink() if content is None else pod.mount(content)
        pod.api.node.seeds.tick()
        gauges.append(pod.gauge)
    assert gauges == [0, 1, 0]
