"""Credentials from settings: files of secrets and tokens, their errors, and warnings about open ports."""

from pathlib import Path

import pytest

from gossip.config import PATH_NOT_CONTENT
from gossip.config.settings import SettingError, load_settings
from gossip.security.credentials import load_credentials
from tests.support.messages import Like

SECRET = b"0123456789abcdef"
TLS = ("PEER_TLS_CERT", "PEER_TLS_KEY", "PEER_TLS_CA")
NO_TOKEN = "is not a token; ..."


def error_of(environ: dict[str, str]) -> str:
    with pytest.raises(SettingError) as caught:
        load_credentials(load_settings({}, environ))
    return str(caught.value)


@pytest.mark.parametrize(
    ("name", "content", "reason"),
    [
        ("PEER_SECRET_FILE", b" \n\n", "it has no secrets; write 1 to 16, ..."),
        ("PEER_SECRET_FILE", SECRET + b"\n" + SECRET[1:], "... line 2 is too short: 15 bytes (minimum 16)"),
        (
            "PEER_SECRET_FILE",
            b"#peers\n" + SECRET,
            "... line 1 is too short: 6 bytes ... space after the #",
        ),
        ("PEER_SECRET_FILE", (SECRET + b"\n") * 17, "it has 17 secrets; write 1 to 16, ..."),
        ("PEER_SECRET_FILE", b"x" * 65_537, "it is too long (limit 65536 bytes)"),
        ("CLIENT_TOKEN_FILE", b"", "it has no token; ..."),
        ("CLIENT_TOKEN_FILE", b"one\ntwo words\n", f"line 2 {NO_TOKEN}"),
        ("CLIENT_TOKEN_FILE", "t\u00e9st".encode(), f"line 1 {NO_TOKEN}"),
    ],
)
def test_error_says_why_a_file_is_unusable_but_not_what_is_in_it(
    tmp_path: Path, name: str, content: bytes, reason: str
) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    error = error_of({name: str(path)})
    assert error == Like(f"{name} cannot be used: {path}: {reason}")
    assert not any(line in error.encode() for line in content.splitlines() if len(line) > 3)


@pytest.mark.parametrize("names", [{"CERT"}, {"KEY"}, {"CA"}, {"CERT", "KEY"}, {"CERT", "CA"}, {"KEY", "CA"}])
def test_tls_needs_all_three_files(names: set[str]) -> None:
    environ = {f"PEER_TLS_{name}": "/dev/null" for name in names}
    assert error_of(environ) == "PEER_TLS_CERT, PEER_TLS_KEY, PEER_TLS_CA belong together: set all three, or none"


@pytest.mark.parametrize("name", ["PEER_SECRET_FILE", "CLIENT_TOKEN_FILE", *TLS])
@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("s3cret", "No such file or directory"),
        ("/s3c/ret=", "No such file or directory"),
        ("s3" * 999, "File name too long"),
    ],
    ids=["secret", "base64 like a path", "too long"],
)
def test_secret_in_place_of_its_path_is_not_shown(name: str, value: str, reason: str) -> None:
    others = dict.fromkeys(TLS, __file__) if name in TLS else {}
    assert error_of(others | {name: value}) == f"{name} cannot be used: {reason}; {PATH_NOT_CONTENT}"


def test_unusable_certificate_is_an_error(tmp_path: Path) -> None:
    reason = f"{tmp_path}: it is not a regular file"
    error = error_of(dict.fromkeys(TLS, str(tmp_path)))
    assert error == f"PEER_TLS_CERT, PEER_TLS_KEY, PEER_TLS_CA cannot be used: {reason}"


def test_tokens_are_the_lines_of_their_file(tmp_path: Path) -> None:
    (file := tmp_path / "tokens").write_text("\n one \ntwo\n")
    assert load_credentials(load_settings({}, {"CLIENT_TOKEN_FILE": str(file)})).tokens() == (b"one", b"two")


def test_token_that_is_removed_from_the_file_is_no_longer_valid(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("gossip.security.credentials.CHECK_SECONDS", 0)
    (file := tmp_path / "tokens").write_text("old\nnew\n")
    tokens = load_credentials(load_settings({}, {"CLIENT_TOKEN_FILE": str(file)})).tokens
    assert tokens() == (b"old", b"new")
    file.write_text("new\n")
    assert tokens() == (b"new",)
