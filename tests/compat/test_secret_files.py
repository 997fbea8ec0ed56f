"""A secret file as people save it gives the same secrets as in the previous release."""

import codecs
import itertools
import random
import subprocess
import sys

import pytest
import requests

from gossip.security.secret_files import read_secrets
from tests.support.cluster import authentication_failures, peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out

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


def text_files():
    for lines, (mark, encoding), line_end, is_ended in itertools.product(LINES, ENCODINGS, ["\n", "\r\n"], [0, 1]):
        yield mark + (line_end.join(lines) + line_end * is_ended).encode(encoding)


def binary_files():
    """Yields random secrets, also ones that happen to begin like a byte order mark."""
    rng = random.Random(1)
    for mark, size, _ in itertools.product([*dict(ENCODINGS), codecs.BOM_UTF32_LE, b"\xef\xbb"], [32, 33], range(40)):
        yield mark + b"s" + rng.randbytes(size).replace(b"\n", b"n")


def test_each_file_gives_the_signing_key_and_secrets_of_the_previous_release(tmp_path, tmp_path_factory):
    paths = []
    for content in (*text_files(), *binary_files()):
        paths.append(tmp_path / str(len(paths)))
        paths[-1].write_bytes(content)
    command = [sys.executable, "-c", PRINT_SECRETS, *paths]
    output = subprocess.check_output(command, cwd=check_out(PREVIOUS_RELEASE, tmp_path_factory), text=True)
    for path, line in zip(paths, output.splitlines(), strict=True):
        # 0.16 also accepts keys with which no node of 0.16 signs. They follow the file's secrets.
        theirs = itertools.takewhile(lambda key: not key.startswith(codecs.BOM_UTF8), map(bytes.fromhex, line.split()))
        assert read_secrets(str(path)) == tuple(theirs), path.read_bytes()


def test_nodes_join_with_a_commented_file_in_utf_16(tmp_path, tmp_path_factory):
    (tmp_path / "secret").write_bytes(f"{COMMENT}\r\n{SECRET}".encode("utf-16"))
    ports, old_code = free_ports(2), check_out(PREVIOUS_RELEASE, tmp_path_factory)
    flags = peers_flag(ports), f"--peer-secret-file={tmp_path}/secret"
    with RunningNode(*flags, peer_port=ports[0], root=old_code) as old, RunningNode(*flags, peer_port=ports[1]) as new:
        wait_until(lambda: all(node.stats()["nInSyncs"] != "0" and node.is_ready() for node in (old, new)))
        for writer, reader, key in (old, new, "a"), (new, old, "b"):
            assert requests.put(f"{writer.url}/map/{key}?wait=1&wait_timeout=20", b"1", timeout=30).status_code == 201
            assert reader.get(key) == f"{key}=1\n".encode()
        assert authentication_failures([old, new]) == []
