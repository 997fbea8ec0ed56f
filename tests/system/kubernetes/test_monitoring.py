"""A real Prometheus, set up as the manual says, is silent in rollouts, and names the map that has a fault.

Two applications share a namespace: `shop` has the block, and `blog` has the Helm chart with TLS. The alerts keep their
real durations, and pods with a CPU limit copy the map, so this takes up to 40 minutes on slow cores.
"""

import json

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP, TLS_SETUP
from tests.support.authority import Authority
from tests.support.nodes import ROOT
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.installs import Block, Chart
from tests.system.kubernetes.prometheus import running_prometheus

pytestmark = [pytest.mark.release, pytest.mark.early]

SESSIONS = 100_000
CREATE_TLS_SECRET = TLS_SETUP.splitlines()[-1]


def panel(title, namespace, map_name):
    """Returns the first query of a panel of the dashboard, with a map chosen."""
    panels = json.loads((ROOT / "deploy" / "grafana.json").read_text())["panels"]
    (found,) = [each for each in panels if each["title"] == title]
    query = found["targets"][0]["expr"].replace("$namespace", namespace).replace("$map", map_name)
    return query.replace("$job", ".*").replace("$instance", ".*")


def test_rollouts_fire_no_alert_but_a_lost_map_and_an_old_certificate_do(tmp_path):
    def assert_no_alert_has_fired():
        pods = {(pod, install.map): 1 for install in (shop, blog) for pod in install.pod_names()}
        wait_until(lambda: prometheus.values("up", "pod", "gossipcar") == pods, 120, "a scrape of each pod")
        # A pending alert either ends or fires.
        wait_until(lambda: not prometheus.values('ALERTS{alertstate="pending"}'), 660, "the end of pending alerts")
        assert prometheus.fired_alerts() == set()

    def keys(install):
        return prometheus.values(panel("Keys", application.namespace, install.map))[()]

    with Application("monitoring") as application, running_prometheus(application.namespace, tmp_path) as prometheus:
        shop, blog = Block(application, "shop"), Chart(application, "blog", tmp_path)
        # The Authority can date its certificates back. `test_tls.py` uses those of the manual.
        authority = Authority(tmp_path)
        authority.issue(days=29)
        application.shell(f"{BLOCK_SETUP[1]}\n{CREATE_TLS_SECRET}", tmp_path)
        shop.apply()
        blog.apply(tls=True)
        sessions = [f"SETEX session:{number} 86400 {'x' * 100}" for number in range(SESSIONS)]
        for install in (shop, blog):
            install.wait()
            assert {*install.redis(*sessions)} == {"+OK"}
        assert_no_alert_has_fired()

        # Toggling `waits` forces a rollout. In the last one, the old pods have the CPU limit, too.
        for change in ({"waits": "off"}, {"waits": "off", "cpu_limit": "100m"}, {"cpu_limit": "100m"}):
            before = {*shop.pod_names(), *blog.pod_names()}
            shop.apply(**change)
            blog.apply(tls=True, **change)
            shop.wait()
            blog.wait()
            assert not before & {*shop.pod_names(), *blog.pod_names()}
            assert_no_alert_has_fired()
            assert min(keys(shop), keys(blog)) >= SESSIONS

        for replicas in (0, 3):
            application.run("scale", "deployment/shop", f"--replicas={replicas}")
            shop.wait()
        authority.issue(days=3)
        application.shell(CREATE_TLS_SECRET, tmp_path)
        expected = {("GossipcarMapEmptied", "shop-peers", ""), ("GossipcarNearLimit", "live-blog-peers", "certificate")}
        wait_until(lambda: prometheus.fired_alerts() >= expected, 400, "both alerts")
        assert prometheus.fired_alerts() == expected
        assert keys(shop) < SESSIONS / 10 < SESSIONS <= keys(blog)
