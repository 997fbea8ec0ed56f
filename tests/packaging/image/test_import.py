"""`import` reads a Redis server from within a hardened container, as it does through `kubectl exec`."""

import subprocess
from pathlib import Path

from tests.packaging.image.engine import DNS_ADDRESS, Engine
from tests.support.authority import Authority
from tests.support.nodes import wait_until
from tests.support.programs import program


def test_check_and_import_with_a_user_and_a_private_ca(engine: Engine, image: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    (certificate, key), ca = authority.issue(), authority.path("ca.crt")
    tls = f"--tls-port 6380 --tls-cert-file {certificate} --tls-key-file {key} --tls-auth-clients no"
    user = "--user reader on >hush-hush ~* +@read +select +info"
    options = f"--bind {DNS_ADDRESS} --protected-mode no --dir {tmp_path} {tls} {user}".split()
    # The root file system is read-only, so the CA's certificate comes on standard input.
    url = "'rediss://reader:hush-hush@gossipcar:6380?ssl_ca_certs=/dev/stdin'"
    gossipcar = "docker exec -i sidecar python gossipcar.py"
    with subprocess.Popen([*engine.inside, program("redis-server"), *options], stdout=subprocess.DEVNULL) as redis:
        try:
            # No --memory: on cgroup v2, an engine that itself runs in a container can't set a limit.
            hardened = "--read-only --cap-drop ALL"
            engine.run(f"docker run --rm -d --name sidecar --add-host gossipcar:{DNS_ADDRESS} {hardened} {image}")
            write = f"{program('redis-cli')} -h {DNS_ADDRESS} SET session ann EX 3600"
            wait_until(lambda: engine.attempt(write).stdout == "OK\n", what="Redis")
            wait_until(lambda: engine.attempt(f"{gossipcar} stats < /dev/null").returncode == 0, 60)
            assert engine.run(f"{gossipcar} import --check {url} < {ca}").endswith("\nfits with these settings\n")
            assert engine.run(f"{gossipcar} import {url} < {ca}") == "imported 1 key\n"
            assert engine.run(f"{gossipcar} get session < /dev/null") == "ann"
        finally:
            redis.kill()
            engine.attempt("docker rm -f sidecar")
