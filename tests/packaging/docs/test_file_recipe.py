"""The shell loop of the recipe "Keep a file up to date", with a real nginx. Only its file and pauses are replaced."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

import requests

from gossip.client import Client
from tests.packaging.docs.recipes import code, recipe
from tests.support.cluster import peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening, program

NGINX = """
daemon off; pid pid; events {{}}
http {{
  access_log off; client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
  uwsgi_temp_path temp; scgi_temp_path temp;
  server {{ listen 127.0.0.1:{port}; include shared.conf; return 200 default; }}
}}
"""

COMMANDS = """
sleep() { command sleep 0.05; }
nginx() { echo reload >>log; "$NGINX" -p "$PWD" -c nginx.conf -e errors "$@"; }
gossipcar() {
  while [ -e hold ]; do echo held >>log; sleep; done
  "$PYTHON" "$PROGRAM" "$@"
  status=$?
  echo "$1 $status" >>log
  return $status
}
"""
"""The commands that the recipe calls, which write to the file `log`. `gossipcar` waits while the file `hold` exists."""


def test_file_follows_its_value_and_outlasts_the_sidecar(tmp_path):
    web_port, client_port, *peer_ports = free_ports(4)
    file, log, hold = (tmp_path / name for name in ("shared.conf", "log", "hold"))
    file.write_text("return 200 old;")
    log.touch()
    (tmp_path / "nginx.conf").write_text(NGINX.format(port=web_port))
    loop = code(recipe("Keep a file up to date"), "sh").replace("/etc/nginx/conf.d/", "")
    assert "/etc" not in loop
    environ = {
        "PATH": os.environ["PATH"],
        "NGINX": program("nginx"),
        "PYTHON": sys.executable,
        "PROGRAM": str(ROOT / "gossipcar.py"),
        "GOSSIPCAR_URL": f"http://127.0.0.1:{client_port}",
    }

    def start(*command):
        process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environ, start_new_session=True))
        stack.callback(os.killpg, process.pid, signal.SIGKILL)

    def start_sidecar():
        node = RunningNode(peers_flag(peer_ports[1:]), client_port=client_port, peer_port=peer_ports[0])
        return stack.enter_context(node)

    def page():
        with suppress(requests.ConnectionError):  # an old worker may close a new connection at a reload
            return requests.get(f"http://127.0.0.1:{web_port}", timeout=10).text

    with ExitStack() as stack:
        other_pod = stack.enter_context(Client(stack.enter_context(RunningNode(peer_port=peer_ports[1])).url, 10))
        other_pod.put("config/nginx", b"return 200 blue; # \\n \xff\n\n")
        start(program("nginx"), "-p", tmp_path, "-c", "nginx.conf", "-e", "errors")
        wait_until(lambda: is_listening(web_port))
        start("sh", "-c", COMMANDS + loop)
        wait_until(lambda: "watch 3" in log.read_text(), what="a start without a node")
        assert file.read_text() == "return 200 old;"

        sidecar = start_sidecar()
        wait_until(lambda: page() == "blue")
        assert file.read_bytes() == b"return 200 blue; # \\n \xff\n\n"

        wait_until(lambda: log.read_text().count("get 0") >= 3, what="the reads for reset, put and synced")
        sidecar.kill()
        other_pod.delete("config/nginx")
        sidecar = start_sidecar()
        wait_until(lambda: page() == "default")
        assert file.read_text() == ""
        other_pod.put("config/nginx", "return 200 green;")
        wait_until(lambda: page() == "green")

        # The sidecar dies between an event and its read.
        hold.touch()
        other_pod.put("config/nginx", "return 200 green;")
        wait_until(lambda: "held" in log.read_text())
        sidecar.kill()
        hold.unlink()
        wait_until(lambda: log.read_text().count("get 3") >= 2, what="a retry without a node")
        assert file.read_text() == "return 200 green;"
        assert log.read_text().count("reload") == 3
