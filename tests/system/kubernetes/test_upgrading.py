"""An install that followed the previous release's manual upgrades and rolls back by docs/operate/upgrading.md.

It keeps its sessions, its log-outs and its flags, also one that was changed by hand. No request of `shop.py` fails.
"""

import re
import shutil

import pytest
import yaml

from tests.packaging.docs.markdown import examples_of, text_of
from tests.packaging.manifests.documented import (
    BLOCK_SETUP,
    FLAGS_PAGE,
    HELM,
    HELM_LIBRARY_UPDATE,
    blocks,
    commands,
    edit,
    with_generated_flags,
)
from tests.support.nodes import ROOT
from tests.support.releases import PREVIOUS_RELEASE, write_release
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.images import PUBLISHED, TAGS
from tests.system.kubernetes.installs import APP, Install, replace_application

pytestmark = [pytest.mark.release, pytest.mark.independent]

UPGRADING = text_of("operate/upgrading")
UPGRADE, ROLL_BACK = (re.search(f"`(helm {verb} .*?)`", UPGRADING)[1] for verb in ("upgrade", "rollback"))
REPLACE_COMPONENTS = "\n".join(commands(UPGRADING, "cp -R"))
UNDO = "\n".join(example.command for example in examples_of("operate/upgrading#roll-back"))
(PUT,) = commands(FLAGS_PAGE, "put flags/beta false")
SESSIONS = range(300)


class Shop:
    """Three pods of `shop.py`, whose flags come from a file."""

    def __init__(self, application, name, folder):
        self._application, self._install, self._folder = application, Install(application, name), folder
        self._logged_out = 0

    def start(self, command):
        """Installs the previous release, logs the users in, and changes one flag by hand."""
        self._application.shell(f"{BLOCK_SETUP[1]}\n{command}", self._folder)
        self._install.wait()
        self._application.write_old_keys(self._install.pod_names())
        assert {*self._install.redis(*(f"SETEX session:{number} 3600 ann" for number in SESSIONS))} == {"+OK"}
        self._application.shell(PUT.replace("/shop", f"/{self._install.name}"))
        self._check(TAGS[PREVIOUS_RELEASE])

    def roll_out(self, command, image):
        """Logs one user out, runs the command, and checks the map in the new pods."""
        assert self._install.redis(f"DEL session:{self._logged_out}") == [":1"]
        self._logged_out += 1
        self._application.shell(command, self._folder)
        self._install.wait()
        self._check(image)

    def _check(self, image):
        pods = self._install.running_pods()
        assert [pod["spec"]["initContainers"][0]["image"] for pod in pods] == [image] * 3
        names = [pod["metadata"]["name"] for pod in pods]
        self._application.assert_no_request_failed()
        self._application.assert_confirmed_writes_are_in(names)
        self._application.assert_each_lock_has_one_winner()
        sessions = ["$-1" if number < self._logged_out else "ann" for number in SESSIONS]
        for name in names:
            assert self._install.redis(*(f"GET session:{number}" for number in SESSIONS), pod=name) == sessions
            assert self._install.redis("GET flags/beta", "GET flags/limit", pod=name) == ["false", "20"]
        wait_until(lambda: self._application.doctor(names[0]) == (0, ["nothing is wrong"]), 120, "a content doctor")


def test_with_helm(tmp_path):
    clone, chart = tmp_path / "clone", tmp_path / "shop"
    clone.mkdir()
    write_release(PREVIOUS_RELEASE, clone, "deploy/helm", "examples/helm")
    with Application("upgrade") as application:
        application.shell("helm dependency update examples/helm", clone)
        shutil.copytree(clone / "examples" / "helm", chart)
        edit(chart / "Chart.yaml", "name: greeter", "name: shop")
        edit(chart / "values.yaml", f"registry.example.com/gossipcar:{PREVIOUS_RELEASE}", TAGS[PREVIOUS_RELEASE])
        edit(chart / "values.yaml", "# REDIS_PORT", "REDIS_PORT")
        (chart / "flags.json").write_text('{"flags/beta": true, "flags/limit": 20}')
        replace_application(chart, APP)
        shop = Shop(application, "live-shop", chart)
        shop.start("helm install live . --wait")

        edit(chart / "values.yaml", TAGS[PREVIOUS_RELEASE], PUBLISHED)
        edit(chart / "Chart.yaml", "file://../../deploy/helm", f"file://{HELM}")
        shop.roll_out("\n".join([*HELM_LIBRARY_UPDATE, UPGRADE]), PUBLISHED)
        shop.roll_out(ROLL_BACK, TAGS[PREVIOUS_RELEASE])
        shop.roll_out(f"{UPGRADE} --reuse-values --set gossipcar.image={PUBLISHED}", PUBLISHED)


def test_with_kustomize(tmp_path):
    clone, folder = tmp_path / "clone", tmp_path / "shop"
    clone.mkdir()
    write_release(PREVIOUS_RELEASE, clone, "deploy/kustomize", "docs/install/kustomize.md")
    shutil.copytree(clone / "deploy" / "kustomize" / "components", folder / "gossipcar")
    kustomization, manifest = blocks("yaml", (clone / "docs" / "install" / "kustomize.md").read_text())
    deployment, budget = yaml.safe_load_all(manifest)
    deployment["spec"]["template"]["spec"]["containers"] = [APP]
    (folder / "deployment.yaml").write_text(yaml.safe_dump_all([deployment, budget]))
    path = folder / "kustomization.yaml"
    path.write_text(
        with_generated_flags(
            kustomization.replace("registry.example.com/", "").replace("{name: shop, env", "{name: app, env")
        )
    )
    (folder / "flags.env").write_text("beta=true\nlimit=20\n")
    with Application("upgrade") as application:
        shop = Shop(application, "shop", folder)
        shop.start("kubectl apply -k .")

        edit(path, f"newTag: {PREVIOUS_RELEASE}", "newTag: latest")
        shop.roll_out(f"cd {ROOT}\n{REPLACE_COMPONENTS}".replace("../shop", str(folder)), "gossipcar:latest")
        shop.roll_out(UNDO, TAGS[PREVIOUS_RELEASE])
        shop.roll_out("kubectl apply -k .", "gossipcar:latest")
