"""The steps of docs/operate/security.md#move-to-tls, there and back, lose no session and fail no request."""

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP, TLS_SETUP
from tests.system.kubernetes.application import Application
from tests.system.kubernetes.installs import Block, Chart

pytestmark = [pytest.mark.release, pytest.mark.independent]


@pytest.mark.parametrize("kind", ["block", "chart"])
def test_move_to_tls_and_back_keeps_sessions_and_fails_no_request(kind, tmp_path):
    with Application("tls") as application:
        install = Block(application, "shop") if kind == "block" else Chart(application, "shop", tmp_path)
        application.shell(f"{BLOCK_SETUP[1]}\n{TLS_SETUP}", tmp_path)
        install.apply()
        install.wait()
        application.write_old_keys(install.pod_names())
        assert install.redis("INCRBY visits 500", "HSET cart a 1 b 2") == [":500", ":2"]
        for mode in ("allowed", "preferred", "required", "preferred", "allowed", ""):
            install.apply(tls=bool(mode), tls_mode=mode)
            install.wait()
            pods = install.pod_names()
            application.assert_no_request_failed()
            application.assert_confirmed_writes_are_in(pods)
            application.assert_each_lock_has_one_winner()
            assert install.redis("GET visits", "HGET cart a", "HLEN cart") == ["500", "1", ":2"]
            log = application.run("logs", pods[0], "-c", "gossipcar")
            assert ("https://" in log, [line for line in log.splitlines() if "TLS failed" in line]) == (bool(mode), [])
