"""A secret file as people save it joins a node of 0.15 that has the same file, and its comments admit nobody."""

import codecs
import itertools
import subprocess
import sys

import pytest
import requests

from gossip.security.secret_files import read_secrets
from tests.support.cluster import authentication_failures, peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out

pytestmark = pytest.mark.independent

SECRET, OTHER, COMMENT = "0123456789abcdef", "zweites Geheimnis für alle", "# peer secret of the shop"
LINES = [[SECRET], [SECRET, OTHER], [OTHER, SECRET], [COMMENT, SECRET], [SECRET, COMMENT], ["# a", "", SECRET + " "]]
ENCODINGS = [(b"", "utf-8"), (codecs.BOM_UTF8, "utf-8"), (b"\xff\xfe", "utf-16-le"), (b"\xfe\xff", "utf-16-be")]

PRINT_SECRETS = """
import sys
from gossip.security.secret_files import read_secrets
for path in sys.argv[1:]:
    print(*(secret.hex() for secret in read_secrets(path)))
"""


def test_each_release_accepts_the_key_with_which_the_other_signs(tmp_path, tmp_path_factory):
    paths = []
    for lines, (mark, encoding), line_end, is_ended in itertools.product(LINES, ENCODINGS, ["\n", "\r\n"], [0, 1]):
        paths.append(tmp_path / str(len(paths)))
        paths[-1].write_bytes(mark + (line_end.join(lines) + line_end * is_ended).encode(encoding))
    command = [sys.executable, "-c", PRINT_SECRETS, *paths]
    output = subprocess.check_output(command, cwd=check_out("0.15.0", tmp_path_factory), text=True)
    for path, line in zip(paths, output.splitlines(), strict=True):
        ours, theirs = read_secrets(str(path)), [*map(bytes.fromhex, line.split())]
        assert (theirs[0] in ours, ours[0] in theirs) == (True, True), path.read_bytes()
        assert not [key for key in ours if b"peer secret" in key.replace(b"\0", b"")]


def test_nodes_join_with_a_commented_file_in_utf_16_and_refuse_who_knows_only_its_comment(tmp_path, tmp_path_factory):
    (tmp_path / "secret").write_bytes(f"{COMMENT}\r\n{SECRET}".encode("utf-16"))
    (tmp_path / "plain").write_text(f"{COMMENT}\n{SECRET}\n")
    (tmp_path / "guess").write_text(COMMENT)
    ports, old_code = free_ports(2), check_out("0.15.0", tmp_path_factory)
    flags = peers_flag(ports), f"--peer-secret-file={tmp_path}/secret"
    with RunningNode(*flags, peer_port=ports[0], root=old_code) as old, RunningNode(*flags, peer_port=ports[1]) as new:
        wait_until(lambda: all(node.stats()["nInSyncs"] != "0" and node.is_ready() for node in (old, new)))
        for writer, reader, key in (old, new, "a"), (new, old, "b"):
            assert requests.put(f"{writer.url}/map/{key}?wait=1&wait_timeout=20", b"1", timeout=30).status_code == 201
            assert reader.get(key) == f"{key}=1\n".encode()
        assert authentication_failures([old, new]) == []

    with RunningNode(f"--peer-secret-file={tmp_path}/plain") as node:
        node.put("a", b"1")
        guess = peers_flag([node.peer_port]), f"--peer-secret-file={tmp_path}/guess"
        with RunningNode(*guess, root=old_code) as stranger:
            wait_until(lambda: 'msg="wrong signature"' in node.log)
            assert stranger.stats()["entries"] == "0"
