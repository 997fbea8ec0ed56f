"""A node that HTTP clients and proxies talk to, and an nginx in front of it."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program

NGINX = """
daemon off; pid {folder}/pid; error_log {folder}/error.log; worker_processes 1;
events {{ worker_connections 64; }}
http {{
  access_log off; client_body_temp_path {folder}; proxy_temp_path {folder}; fastcgi_temp_path {folder};
  uwsgi_temp_path {folder}; scgi_temp_path {folder}; client_max_body_size 2m;
  client_body_buffer_size 2m; proxy_max_temp_file_size 0;
  gzip on; gzip_types application/json; gzip_min_length 0;
  upstream car {{ server 127.0.0.1:{node}; keepalive 4; }}
  server {{
    listen 127.0.0.1:{port};
    location / {{ proxy_pass http://car; proxy_http_version 1.1; proxy_set_header Connection ""; }}
  }}
}}
"""


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--client-hosts=car") as running:
        running.put("a", b"1")
        yield running
        assert "Traceback" not in running.log


@pytest.fixture
def nginx_url(node: RunningNode, tmp_path: Path) -> Iterator[str]:
    (port,) = free_ports(1)
    conf, errors = tmp_path / "nginx.conf", tmp_path / "error.log"
    conf.write_text(NGINX.format(folder=tmp_path, node=node.client_port, port=port))
    proxy = subprocess.Popen([program("nginx"), "-c", str(conf), "-e", str(errors)])
    url = f"http://127.0.0.1:{port}"

    def answers() -> bool:
        try:
            return requests.get(f"{url}/map?k=a", timeout=1).status_code == 200
        except requests.ConnectionError:
            return False

    try:
        wait_until(answers)
        yield url
        assert "upstream" not in errors.read_text()
    finally:
        proxy.terminate()
        proxy.wait(timeout=10)
