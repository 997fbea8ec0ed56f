"""The life of a Helm release by the manual's commands. The flags follow the file, and the sessions stay.

The release begins with the library chart and the image of the previous release.
"""

import shutil
import subprocess
import uuid

import pytest

from tests.packaging.docs.markdown import text_of
from tests.packaging.manifests.documented import (
    BLOCK_SETUP,
    HELM,
    HELM_FLAGS,
    HELM_PAGE,
    commands,
    copy_example_chart,
    edit,
)
from tests.support.releases import PREVIOUS_RELEASE, write_release
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.images import PUBLISHED, TAGS
from tests.system.kubernetes.installs import Install

pytestmark = pytest.mark.release

UPGRADE, ROLL_BACK = commands(HELM_PAGE, "helm rollback")
BLUE_GREEN = commands(text_of("operate/keep-the-map"), "helm uninstall")
SESSIONS = range(300)


def test_flags_follow_the_file_and_nobody_is_logged_out(tmp_path):
    chart, library = tmp_path / "shop", tmp_path / "shop" / "charts" / "gossipcar"
    values, flags = chart / "values.yaml", chart / "flags.json"
    copy_example_chart(chart)
    edit(values, PUBLISHED, TAGS[PREVIOUS_RELEASE])
    write_release(PREVIOUS_RELEASE, tmp_path, "deploy/helm")
    shutil.rmtree(library)
    shutil.copytree(tmp_path / "deploy" / "helm", library)

    with Application("helm") as application:

        def run(command):
            application.shell(command.replace(" live", " blue"), chart)

        def check(release, limit):
            install = Install(application, f"{release}-shop")
            pods = [pod["metadata"]["name"] for pod in install.running_pods()]
            # A kubelet updates the mounts of a changed pod at once, which saves a minute.
            application.run("annotate", "pods", *pods, "--overwrite", f"refreshed={uuid.uuid4()}")
            wait_until(lambda: all(install.redis("GET flags/limit", pod=pod) == [limit] for pod in pods), 150, limit)
            for pod in pods:
                reads = ["GET flags/beta", *(f"GET session:{number}" for number in SESSIONS)]
                assert install.redis(*reads, pod=pod) == ["true", *["ann"] * len(SESSIONS)]

        def doctor(release):
            return application.run("exec", f"deployment/{release}-shop", "-c", "gossipcar", "--", "gossipcar", "doctor")

        flags.write_text(HELM_FLAGS)
        run(BLOCK_SETUP[1])
        run("helm upgrade --install live . --wait")
        blue = Install(application, "blue-shop")
        assert {*blue.redis(*(f"SETEX session:{number} 3600 ann" for number in SESSIONS))} == {"+OK"}
        check("blue", "20")

        shutil.rmtree(library)
        shutil.copytree(HELM, library)
        edit(values, TAGS[PREVIOUS_RELEASE], PUBLISHED)
        run(BLOCK_SETUP[1])  # a deploy script repeats it
        run(UPGRADE)
        check("blue", "20")

        edit(flags, "20", "30")
        run(UPGRADE)
        check("blue", "30")
        run(ROLL_BACK)
        check("blue", "20")
        wait_until(lambda: doctor("blue").endswith("nothing is wrong\n"), 150, "the file in the pods")

        # The runbook's repair
        application.run("set", "image", "deployment/blue-shop", "gossipcar=gossipcar:latest")
        with pytest.raises(subprocess.CalledProcessError):
            run(UPGRADE)
        run(UPGRADE.replace(" --wait", " --wait --force-conflicts"))
        check("blue", "30")

        edit(values, "{{ .Release.Name }}-{{ .Chart.Name }}-peers", "blue-shop-peers")
        edit(flags, "30", "40")
        run(BLUE_GREEN[0])
        check("green", "30")
        run("\n".join(BLUE_GREEN[1:]))
        check("green", "40")
        application.run("get", "service/blue-shop-peers", "pdb/blue-shop-peers", "configmap/blue-shop-peers-seed")
        application.run("rollout", "restart", "deployment/green-shop")
        Install(application, "green-shop").wait()
        check("green", "40")
        assert doctor("green").endswith("nothing is wrong\n")
