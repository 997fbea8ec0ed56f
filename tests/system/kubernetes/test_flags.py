"""By docs/use/flags.md, the flags equal the running revision's file within two minutes, and sessions stay."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from tests.packaging.docs.kubernetes_api import merge
from tests.packaging.manifests.documented import (
    BLOCK_SEED,
    BLOCK_SETUP,
    FLAGS_PAGE,
    HELM_PAGE,
    KUSTOMIZE_SEED,
    commands,
    copy_example_chart,
    edit,
    paste_block,
    paste_seed_folder,
)
from tests.packaging.manifests.manifest import parse
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.images import PUBLISHED
from tests.system.kubernetes.installs import Install, replace_application

pytestmark = [pytest.mark.release, pytest.mark.independent]

UPGRADE, ROLL_BACK = (command.partition(" #")[0] for command in commands(HELM_PAGE, "helm rollback"))
FIRST = {"flags/beta": "on", "flags/limit": 20, "flags/old": "on"}
SECOND = {"flags/beta": "off", "flags/limit": 20, "flags/new": "on"}
THIRD = {"flags/beta": "off", "flags/crash": "on"}

IDLE = ["python", "-c", "import signal as s, sys; s.signal(s.SIGTERM, lambda *_: sys.exit()); s.pause()"]
CRASH = """
import signal, sys, time
from gossip.client import Client
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
while Client().get("flags/crash") != b"on":
    time.sleep(1)
"""
"""An application that a flag ends."""
METRICS = "from urllib.request import urlopen; print(urlopen('http://localhost:46747/metrics').read().decode())"
KILLED = SECOND | {"flags/beta": "false"}
(APPLY,) = commands(FLAGS_PAGE, "configmap")
(PUT,) = commands(FLAGS_PAGE, "put flags/beta false")


class Shop:
    """Three pods with 100 sessions, and their file."""

    def __init__(self, application, name, folder):
        self.application, self.install, self.folder = application, Install(application, name), folder

    def ship(self, flags, command):
        (self.folder / "flags.json").write_text(json.dumps(flags))
        lines = (f"{key.removeprefix('flags/')}={value}\n" for key, value in flags.items())
        (self.folder / "flags.env").write_text("".join(lines))
        return self.application.shell(command, self.folder)

    def log_in(self):
        assert {*self.install.redis(*(f"SETEX session:{number} 3600 ann" for number in range(100)))} == {"+OK"}

    def in_each_pod(self, *arguments):
        pods = [pod["metadata"]["name"] for pod in self.install.running_pods()]
        return {self.application.run("exec", pod, "-c", "gossipcar", "--", "gossipcar", *arguments) for pod in pods}

    def gauges(self):
        metrics = (self.application.in_pod(pod["metadata"]["name"], METRICS) for pod in self.install.running_pods())
        return [int(re.search(r"(?m)^gossipcar_seed_file_unapplied (.*)", text)[1]) for text in metrics]

    def hold(self, step, flags, seconds):
        """Checks that each pod keeps these flags for some time."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._wait_for(step, flags, seconds=0)
            time.sleep(4)

    def check(self, step, flags, seconds=120):
        began = time.monotonic()
        self._wait_for(step, flags, seconds)
        print(f"{step}: {time.monotonic() - began:.0f} s")

    def _wait_for(self, step, flags, seconds):
        listing = "".join(f"{key}={value}\n" for key, value in sorted(flags.items()))
        wait_until(lambda: self.in_each_pod("keys", "--prefix=flags/", "--values") == {listing}, seconds, step, pause=5)
        assert {text.count("=ann") for text in self.in_each_pod("keys", "--prefix=session:", "--values")} == {100}


def deployment_with(command):
    application = {"name": "app", "image": PUBLISHED, "command": command}
    template = {"metadata": {"labels": {"app": "shop"}}, "spec": {"containers": [application]}}
    spec = {"replicas": 3, "selector": {"matchLabels": {"app": "shop"}}, "template": template}
    documents = paste_block({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop"}, "spec": spec})
    documents[0]["spec"] = merge(documents[0]["spec"], *parse(BLOCK_SEED))
    return yaml.safe_dump_all(documents)


def copy_idle_chart(folder):
    copy_example_chart(folder)
    replace_application(folder, {"name": "app", "image": PUBLISHED, "command": IDLE})


def test_with_helm_and_a_config_map_that_has_one_key_for_each_flag(tmp_path):
    copy_idle_chart(tmp_path)
    paste_seed_folder(tmp_path)
    with Application("flags") as application:
        shop = Shop(application, "live-shop", tmp_path)
        shop.ship(FIRST, f"{BLOCK_SETUP[1]}\n{APPLY}\nhelm install live . --wait")
        shop.log_in()
        shop.check("an install", FIRST, seconds=0)
        shop.ship(SECOND, APPLY)
        shop.check("a change", SECOND)


@pytest.mark.early
def test_with_helm_through_an_upgrade_a_rollback_a_broken_file_and_a_failed_release(tmp_path):
    copy_idle_chart(tmp_path)
    template = tmp_path / "templates" / "deployment.yaml"
    with Application("flags") as application:
        shop = Shop(application, "live-shop", tmp_path)
        shop.ship(FIRST, f"{BLOCK_SETUP[1]}\nhelm install live . --wait")
        shop.log_in()
        pods = shop.install.pod_names()
        shop.ship(SECOND, UPGRADE)
        shop.check("an upgrade", SECOND)
        application.shell(ROLL_BACK, tmp_path)
        shop.check("a rollback", FIRST)
        assert (shop.install.pod_names(), application.run("get", "jobs", "-o", "name")) == (pods, "")

        def doctors_name_the_mistake():
            findings = ("\n".join(application.doctor(pod)[1]) for pod in pods)
            return {"the expiry of 'flags/sale' must be" in text for text in findings}

        shop.ship({"flags/sale": {"value": "on", "expiry": 3600}}, UPGRADE)  # only the nodes refuse this file
        wait_until(lambda: doctors_name_the_mistake() == {True}, 150, "the broken file", pause=5)
        shop.check("a broken file", FIRST, seconds=0)
        application.shell(ROLL_BACK, tmp_path)
        wait_until(lambda: doctors_name_the_mistake() == {False}, 150, "the restored file", pause=5)
        shop.check("the rollback of a broken file", FIRST, seconds=0)

        edit(template, '"command": ', '"readinessProbe": {"exec": {"command": ["false"]}}, "command": ')
        with ThreadPoolExecutor() as pool:
            upgrade = pool.submit(shop.ship, THIRD, f"{UPGRADE} --rollback-on-failure --timeout=40s 2>&1 || true")
            wait_until(lambda: shop.install.redis("GET flags/crash", pod=pods[0]) == ["on"], 120, "the release's flag")
        assert "has been rolled back" in upgrade.result()
        shop.install.wait()
        shop.check("a failed release", FIRST, seconds=150)


@pytest.mark.early
def test_with_kubectl_through_a_crashing_application_and_a_rollout(tmp_path):
    (tmp_path / "shop.yaml").write_text(deployment_with(["python", "-c", CRASH]))
    with Application("flags") as application:
        shop = Shop(application, "shop", tmp_path)
        shop.ship(FIRST, f"{BLOCK_SETUP[1]}\n{APPLY}\nkubectl apply -f shop.yaml")
        shop.install.wait()
        shop.log_in()
        shop.ship(THIRD, APPLY)
        shop.check("a change", THIRD)
        wait_until(lambda: "CrashLoopBackOff" in application.run("get", "pods"), 90, "a crashing application")
        shop.ship(SECOND, APPLY)
        shop.check("a change while the application crashes", SECOND)

        application.shell(PUT)
        application.run("rollout", "restart", "deployment/shop")
        shop.install.wait()
        shop.check("a put and a rollout", KILLED)
        for report in shop.in_each_pod("doctor"):
            assert "; changed by hand: 'flags/beta' (written by " in report
            assert report.endswith("nothing is wrong\n")


@pytest.mark.early
def test_put_outlasts_a_short_job_with_the_changed_file_and_a_broken_file_raises_the_gauge(tmp_path):
    (tmp_path / "shop.yaml").write_text(deployment_with(IDLE))
    template = parse(deployment_with(["python", "-c", "pass"]))[0]["spec"]["template"]
    template["metadata"]["labels"]["app"], template["spec"]["restartPolicy"] = "job", "Never"
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "short"}, "spec": {"template": template}}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    with Application("flags") as application:
        shop = Shop(application, "shop", tmp_path)
        shop.ship(FIRST, f"{BLOCK_SETUP[1]}\n{APPLY}\nkubectl apply -f shop.yaml")
        shop.install.wait()
        shop.log_in()
        for attempt in range(3):  # by chance, a kubelet can update a running pod's mount before the Job starts
            flags = SECOND | {"flags/attempt": attempt}
            shop.ship(flags, f"{APPLY}\nkubectl replace --force -f job.yaml")
            application.run("wait", "--for=condition=complete", "--timeout=60s", "job/short")
            shop.check("a Job's file", flags, seconds=5)
            if "applied SEED_FILE" in application.run("logs", "job/short", "-c", "gossipcar"):
                break
        else:
            pytest.fail("no Job has applied its file")
        application.shell(PUT)
        killed = flags | {"flags/beta": "false"}
        shop.hold("a put after a Job", killed, seconds=130)
        assert shop.gauges() == [0, 0, 0]

        shop.ship(SECOND, APPLY.replace("--from-env-file=flags.env", "--from-file=flags.json"))
        wait_until(lambda: shop.gauges() == [1, 1, 1], 120, "the gauge of a broken file", pause=5)
        shop.check("a broken file", killed, seconds=0)


def test_with_a_generated_config_map_through_a_paused_rollout_and_an_undo(tmp_path):
    (tmp_path / "shop.yaml").write_text(
        deployment_with(IDLE).replace("replicas: 3", "replicas: 3\n  minReadySeconds: 10")
    )
    (tmp_path / "kustomization.yaml").write_text(f"resources: [shop.yaml]\n{KUSTOMIZE_SEED}")
    with Application("flags") as application:
        shop = Shop(application, "shop", tmp_path)
        shop.ship(FIRST, f"{BLOCK_SETUP[1]}\nkubectl apply -k .")
        shop.install.wait()
        shop.log_in()
        old = shop.install.pod_names()
        shop.ship(SECOND, "kubectl apply -k .")
        wait_until(lambda: len(shop.install.pod_names()) == 4, 30, "the canary")
        application.run("rollout", "pause", "deployment/shop")
        application.run("wait", "--for=condition=Ready", "pod", "--all", "--timeout=60s")
        application.shell(PUT)
        application.run("delete", "pod", old[0])
        application.run("wait", "--for=condition=Ready", "pod", "--all", "--timeout=60s")
        assert sum(pod.startswith(old[0].rpartition("-")[0]) for pod in shop.install.pod_names()) == 3
        shop.hold("a put and a new pod of the old version", KILLED, seconds=25)

        application.run("rollout", "resume", "deployment/shop")
        shop.install.wait()
        shop.check("a generated ConfigMap", KILLED, seconds=0)
        application.run("rollout", "undo", "deployment/shop")
        shop.install.wait()
        shop.check("an undo", FIRST)
