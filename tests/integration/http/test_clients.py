"""HTTP clients that people use, and nginx as a proxy."""

import http.client
import subprocess
import urllib.request
from pathlib import Path

import pytest
import requests

from tests.support.messages import Like
from tests.support.nodes import RunningNode
from tests.support.programs import program, run
from tests.support.watcher import Watcher

LARGE = bytes(range(256)) * 2000


@pytest.fixture
def large(tmp_path: Path) -> Path:
    path = tmp_path / "large"
    path.write_bytes(LARGE)
    return path


def test_curl_waits_for_100_continue(node: RunningNode, large: Path) -> None:
    command = [program("curl"), "-sS", "-v", "--expect100-timeout", "20", "-H", "Expect: 100-continue"]
    command += ["-T", str(large), f"{node.url}/map?k=curl"]
    done = subprocess.run(command, capture_output=True, timeout=15, check=True)
    assert b"< HTTP/1.1 100 Continue" in done.stderr
    assert b"< HTTP/1.1 201 Created" in done.stderr
    assert node.get("curl") == b"curl=" + LARGE + b"\n"


def test_curl_uploads_in_chunks(node: RunningNode) -> None:
    run(program("curl"), "-sSf", "-T", "-", f"{node.url}/map?k=chunked", given=LARGE)
    assert node.get("chunked") == b"chunked=" + LARGE + b"\n"


def test_curl_with_http_1_0(node: RunningNode) -> None:
    assert run(program("curl"), "-sSf", "--http1.0", f"{node.url}/map?k=a") == b"a=1\n"


def test_curl_reuses_its_connection(node: RunningNode) -> None:
    command = [program("curl"), "-sS", "-w", "%{num_connects}\n", f"{node.url}/map?k=a", f"{node.url}/map?k=a"]
    assert run(*command) == b"a=1\n1\na=1\n0\n"


def test_wget(node: RunningNode, large: Path) -> None:
    url = f"{node.url}/map?k=wget"
    run(program("wget"), "-q", "-O", "-", "--method=PUT", f"--body-file={large}", url)
    assert run(program("wget"), "-q", "-O", "-", url) == b"wget=" + LARGE + b"\n"


def test_requests_session(node: RunningNode) -> None:
    with requests.Session() as session:
        for turn in range(100):
            answer = session.put(f"{node.url}/map", params={"k": "ré"}, data=b"%d" % turn, timeout=10)
            assert answer.status_code == (204 if turn else 201)
            assert session.get(f"{node.url}/map", params={"k": "ré"}, timeout=10).content == "ré=%d\n".encode() % turn


def test_http_client_and_urllib(node: RunningNode) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=10)
    for body in (LARGE, iter([LARGE, LARGE])):
        connection.request("PUT", "/map?k=client", body=body)
        assert connection.getresponse().read() == b""
    connection.close()
    with urllib.request.urlopen(f"{node.url}/map?k=client", timeout=10) as answer:
        assert answer.read() == b"client=" + LARGE + LARGE + b"\n"


FETCH = """
const url = process.argv[1] + '/map?k=fetch';
for (let turn = 0; turn < 50; turn++) {
  const put = await fetch(url, { method: 'PUT', body: 'turn ' + turn });
  if (put.status !== (turn ? 204 : 201)) throw new Error('PUT answered ' + put.status);
  const text = await (await fetch(url)).text();
  if (text !== 'fetch=turn ' + turn + '\\n') throw new Error('GET answered ' + text);
}
"""


def test_fetch_of_node(node: RunningNode) -> None:
    run(program("node"), "--input-type=module", "-e", FETCH, node.url)
    assert node.get("fetch") == b"fetch=turn 49\n"


JAVA = """
import java.net.URI;
import java.net.http.*;

public class Client {
    public static void main(String[] arguments) throws Exception {
        HttpClient client = HttpClient.newHttpClient();
        URI uri = URI.create(arguments[0] + "/map?k=java");
        for (int turn = 0; turn < 50; turn++) {
            var body = HttpRequest.BodyPublishers.ofString("turn " + turn);
            HttpRequest put = HttpRequest.newBuilder(uri).PUT(body).build();
            int status = client.send(put, HttpResponse.BodyHandlers.discarding()).statusCode();
            if (status != (turn == 0 ? 201 : 204)) throw new Exception("PUT answered " + status);
            String text = client.send(HttpRequest.newBuilder(uri).build(), HttpResponse.BodyHandlers.ofString()).body();
            if (!text.equals("java=turn " + turn + "\\n")) throw new Exception("GET answered " + text);
        }
    }
}
"""


def test_http_client_of_java(node: RunningNode, tmp_path: Path) -> None:
    source = tmp_path / "Client.java"
    source.write_text(JAVA)
    run(program("java"), str(source), node.url)
    assert node.get("java") == b"java=turn 49\n"


def test_nginx_with_kept_connections(node: RunningNode, nginx_url: str) -> None:
    url = f"{nginx_url}/map"
    with requests.Session() as session:
        for turn in range(100):
            body = b"%d" % turn if turn % 10 else LARGE
            assert session.put(url, params={"k": "nginx"}, data=body, timeout=10).status_code in (201, 204)
            assert session.get(url, params={"k": "nginx"}, timeout=10).content == b"nginx=" + body + b"\n"


def test_etag_that_nginx_has_weakened_is_refused_with_the_cause(nginx_url: str) -> None:
    url = f"{nginx_url}/map/settings"
    requests.put(url, json={}, timeout=10)
    weak = requests.get(url, timeout=10).headers["ETag"]
    strong = weak.removeprefix("W/")
    for changed in (weak, strong[:-1] + '-gzip"'):
        refused = requests.put(url, json=[], headers={"If-Match": changed}, timeout=10)
        assert (refused.status_code, refused.text) == (
            412,
            Like("If-Match ... a proxy has changed, ... W/ ... -gzip ..."),
        )
    assert requests.put(url, json=[], headers={"If-Match": strong}, timeout=10).status_code == 204


def test_curl_prints_events_at_once(node: RunningNode) -> None:
    command = [program("curl"), "-sSN", f"{node.url}/watch?k=curl"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as curl:
        assert curl.stdout
        assert curl.stdout.readline() == ": connected\n"
        for turn in range(3):
            node.put("curl", b"turn %d" % turn)
            lines = [curl.stdout.readline() for _ in range(4)]
            while "data" not in lines[-1]:
                lines.append(curl.stdout.readline())
            assert f'"value": "turn {turn}"' in lines[-1]
        curl.terminate()


FETCH_EVENTS = """
const answer = await fetch(process.argv[1] + '/watch?prefix=node', { headers: { Accept: 'text/event-stream' } });
const decoder = new TextDecoder();
let text = '', put = 0;
for await (const piece of answer.body) {
  if (put === 0 && ++put) await fetch(process.argv[1] + '/map?k=node%2F1', { method: 'PUT', body: 'ü' });
  text += decoder.decode(piece, { stream: true });
  const data = text.match(/^event: put\\ndata: (.*)\\n$/m);
  if (data) { console.log(JSON.parse(data[1]).value); process.exit(0); }
}
"""


def test_events_with_fetch_of_node(node: RunningNode) -> None:
    command = [program("node"), "--input-type=module", "-e", FETCH_EVENTS, node.url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert (done.stdout, done.stderr) == ("ü\n", "")


def test_nginx_forwards_events_at_once(node: RunningNode, nginx_url: str) -> None:
    with Watcher(nginx_url, "?k=proxied") as watcher:
        for turn in range(3):
            node.put("proxied", b"%d" % turn)
            assert watcher.next().data["value"] == str(turn)
    with Watcher(nginx_url, "?timeout=60", last_id=watcher.last_id) as poll:
        node.put("proxied", b"later")
        assert poll.keys_until_end() == ["proxied"]
