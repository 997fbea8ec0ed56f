"""A log-out holds through a partition, and the map's age shows whether the sessions were lost."""

import time
from contextlib import ExitStack

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.faults import partition
from tests.system.kubernetes.installs import Block

pytestmark = [pytest.mark.release, pytest.mark.independent]


def stat(application, pod, name):
    lines = application.run("exec", pod, "-c", "gossipcar", "--", "gossipcar", "stats").splitlines()
    return dict(line.split("=", 1) for line in lines)[name]


def test_sessions_that_another_pod_deletes_in_a_partition_are_gone_after_it(cluster_script):
    with Application("logout") as application:
        application.shell(BLOCK_SETUP[1])
        install = Block(application, "shop")
        install.apply()
        install.wait()
        writer, deleter, _ = install.pod_names()
        sessions = []
        with ExitStack() as policy:
            for pod in install.running_pods():
                policy.enter_context(partition(cluster_script, pod))
            end = time.monotonic() + 60
            while time.monotonic() < end:
                batch = [f"session-{len(sessions) + number}" for number in range(5)]
                install.redis(*(f"SET {key} ann EX 3600" for key in batch), "SET kept ann", pod=writer)
                assert install.redis(*(f"DEL {key}" for key in batch), pod=deleter) == [":0"] * 5
                sessions += batch
        print(f"{len(sessions)} log-outs")
        reads = f"EXISTS {' '.join(sessions)}", "GET kept"
        for pod in install.pod_names():
            wait_until(lambda pod=pod: install.redis(*reads, pod=pod) == [":0", "ann"], 60, "the merged map", pause=1)


def test_age_of_the_map_outlasts_a_rollout_but_not_the_loss_of_all_pods():
    with Application("age") as application:
        application.shell(BLOCK_SETUP[1])
        install = Block(application, "shop")

        def agreed_age():
            install.wait()
            wait_until(lambda: len({stat(application, pod, "mapSince") for pod in install.pod_names()}) == 1, 30)
            logs = [application.run("logs", pod, "-c", "gossipcar") for pod in install.pod_names()]
            return stat(application, install.pod_names()[0], "mapSince"), "started an empty map" in "".join(logs)

        install.apply(waits="off")
        first, is_logged = agreed_age()
        assert is_logged
        application.run("rollout", "restart", "deployment/shop")
        assert agreed_age() == (first, False)
        application.run("scale", "deployment/shop", "--replicas=0")
        wait_until(lambda: not install.pod_names(), 90)
        application.run("scale", "deployment/shop", "--replicas=3")
        second, is_logged = agreed_age()
        assert (second > first, is_logged) == (True, True)
        assert f"exists since {second}" in application.run(
            "exec", "deployment/shop", "-c", "gossipcar", "--", "gossipcar", "doctor"
        )
