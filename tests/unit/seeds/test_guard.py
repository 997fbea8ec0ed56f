"""The guard refuses a file whose keys are mistaken, and no right file."""

import pytest

LIVE = {"flags/beta": "on", "flags/pay:card": "on", "canary/flags/beta": "off", "canary/limit": "5", "legacy:a:b": "1"}


def follow(cluster, prefixes, file, seed_prefix=""):
    """Returns the keys with a value and the warnings, after a pod with this file has copied `LIVE`."""
    cluster.start(LIVE, prefixes=())
    pod = cluster.join(file, tuple(prefixes.split()), seed_prefix=seed_prefix)
    pod.managed.follow()
    return {key.decode() for key, value in pod.api.values().items() if value and key[0]}, pod.report("warnings")


@pytest.mark.parametrize(
    ("prefixes", "file", "deleted"),
    [
        ("flags/ canary/", {"flags/beta": False, "flags/pay:card": True}, {"canary/flags/beta", "canary/limit"}),
        ("canary/", {"flags/beta": False}, {"canary/flags/beta", "canary/limit"}),
        ("flags/ canary/", {"flags/beta": 1, "flags/pay:card": 1, "limit": 1}, {"canary/flags/beta", "canary/limit"}),
        ("legacy:", {"feature:checkout": True}, {"legacy:a:b"}),
        ("legacy:", {"a:b": 1}, {"legacy:a:b"}),
        ("legacy:", {"maintenance": False}, {"legacy:a:b"}),
        ("flags/", {"feature:checkout": True}, {"flags/beta", "flags/pay:card"}),
    ],
)
def test_right_file_is_applied(cluster, prefixes, file, deleted):
    keys, warnings = follow(cluster, prefixes, file)
    assert (LIVE.keys() - keys, warnings) == (deleted, [])


@pytest.mark.parametrize(
    ("prefixes", "seed_prefix", "file", "advice"),
    [
        ("flags/", "", {"new": True}, "write 'flags/new' in place of 'new', or set SEED_PREFIX=flags/ (for import, "),
        ("flags/", "", {"pay:card": 1}, "write 'flags/pay:card' in place of 'pay:card'"),
        ("flags/ canary/", "", {"canary/limit": 1, "beta": True}, "write 'flags/beta' in place of 'beta'"),
        ("canary/", "", {"limit": 1}, "write 'canary/limit' in place of 'limit'"),
        ("flags/", "flags", {"new": True}, "give 'flags/' as the seed prefix, in place of 'flags'"),
        ("flags/", "flag/", {"beta": 1}, "give 'flags/' as the seed prefix, in place of 'flag/'"),
        ("flags/", "flags/", {"flags/beta": True}, "its keys have flags/ already; "),
        ("flags/", "flags/", {"a.json": '{"beta": 1}', "b": 1}, "'a.json' looks like the seed file itself; "),
        ("flags/", "flags/", {"a.json": '{"flags/beta": 1}', "b": 1}, "'a.json' looks like the seed file itself; "),
    ],
)
def test_mistaken_file_deletes_nothing(cluster, prefixes, seed_prefix, file, advice):
    keys, (warning,) = follow(cluster, prefixes, file, seed_prefix)
    assert (LIVE.keys() - keys, advice in warning) == (set(), True)


@pytest.mark.parametrize("file", [{"beta": 1, "theme.json": '{"beta": 1}'}, {"beta": 1, "flags/beta": 1}])
def test_file_that_keeps_the_live_flag_may_also_name_it_elsewhere(cluster, file):
    keys, warnings = follow(cluster, "flags/", file, "flags/")
    assert (LIVE.keys() - keys, warnings) == ({"flags/pay:card"}, [])
