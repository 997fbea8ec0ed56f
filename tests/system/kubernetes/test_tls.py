"""The steps of docs/operate/security.md#move-to-tls keep a running application's map, and wait for no successor."""

import subprocess
import time

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP, TLS_MOVE, TLS_SETUP
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.installs import Block, Chart

pytestmark = pytest.mark.release


@pytest.mark.parametrize("kind", ["block", "chart"])
def test_move_to_tls_keeps_sessions_counters_and_hashes(kind, tmp_path):
    def follow_log(pod):
        command = ["kubectl", "-n", application.namespace, "logs", "--follow", pod, "-c", "gossipcar"]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    with Application("tls") as application:
        install = Block(application, "shop") if kind == "block" else Chart(application, "shop", tmp_path)
        application.shell(f"{BLOCK_SETUP[1]}\n{TLS_SETUP}", tmp_path)
        install.apply()
        install.wait()
        assert install.redis("SET session ann", "INCRBY visits 500", "HSET cart a 1 b 2") == ["+OK", ":500", ":2"]

        install.apply(waits="off")
        install.wait()
        old_pods = install.pod_names()
        logs = [follow_log(pod) for pod in old_pods]
        install.apply(tls=True)
        wait_until(lambda: len(install.pod_names()) == 4, 60, "a new pod")
        *to_the_start, restore = TLS_MOVE.replace("shop", install.name).splitlines()
        start = time.monotonic()
        application.shell("\n".join(to_the_start), tmp_path)
        print(f"from the export until all new pods were ready: {time.monotonic() - start:.0f} s")
        assert install.redis("INCR visits", "HSET cart a 7") == [":1", ":1"]
        application.shell(restore, tmp_path)

        for log in [follower.communicate(timeout=60)[0] for follower in logs]:
            assert "node is down" in log
            assert "waiting for a successor" not in log
        reads = ["GET session", "GET visits", "HGET cart a", "HLEN cart"]
        for pod in install.pod_names():
            assert install.redis(*reads, pod=pod) == ["ann", "500", "1", ":2"]
            assert "https://" in application.run("logs", pod, "-c", "gossipcar")
