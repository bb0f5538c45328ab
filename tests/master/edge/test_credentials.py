"""Files with credentials are validated, and secrets are kept as hashes."""

import os
from pathlib import Path

import pytest

from master.edge.credentials import Credentials, CredentialsRefused


def a_file(folder: Path, text: str | bytes, mode: int = 0o600) -> Path:
    path = folder / "credentials"
    path.write_bytes(text.encode() if isinstance(text, str) else text)
    path.chmod(mode)
    return path


def test_only_the_right_secret_is_accepted(tmp_path: Path) -> None:
    credentials = Credentials.read(a_file(tmp_path, "alice s3cret\n\n  bob\thünter:2  \n"))
    assert len(credentials) == 2
    assert credentials.is_valid("alice", "s3cret")
    assert credentials.is_valid("bob", "hünter:2")
    for principal, secret in (
        ("alice", "s3cre"),
        ("alice", ""),
        ("alice", "hünter:2"),
        ("Alice", "s3cret"),
        ("", ""),
        ("nobody", "s3cret"),
        ("alice", "\udcff"),
    ):
        assert not credentials.is_valid(principal, secret)


def test_secrets_may_contain_rare_spaces_and_breaks(tmp_path: Path) -> None:
    secret = "a\x85b\u2028c\xa0d\fe"
    credentials = Credentials.read(a_file(tmp_path, f"alice {secret}\r\nbob b\n"))
    assert credentials.is_valid("alice", secret)
    assert credentials.is_valid("bob", "b")


def test_secrets_are_stored_as_hashes(tmp_path: Path) -> None:
    credentials = Credentials.read(a_file(tmp_path, "alice s3cret"))
    kept = repr({name: getattr(credentials, name) for name in vars(credentials)})
    assert "s3cret" not in kept
    other = Credentials({"alice": "s3cret"})
    assert vars(other)["_hashes"] != vars(credentials)["_hashes"]


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o601, 0o666])
def test_files_readable_by_others_are_refused(tmp_path: Path, mode: int) -> None:
    with pytest.raises(CredentialsRefused, match="readable by other users: chmod 600"):
        Credentials.read(a_file(tmp_path, "alice s3cret", mode))


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("alice", "line 1: expected"),
        ("alice s3cret\nbob two words", "line 2: expected"),
        ("al:ice s3cret", "without a colon"),
        ("alice s3cret\nalice other", "line 2: alice is listed twice"),
        ("", "has no credentials"),
        (b"alice \xff", "not UTF-8 text"),
    ],
)
def test_invalid_lines_are_refused_without_quoting_them(
    tmp_path: Path, text: str | bytes, why: str
) -> None:
    with pytest.raises(CredentialsRefused, match=why) as refused:
        Credentials.read(a_file(tmp_path, text))
    for secret in ("s3cret", "two words", "other"):
        assert secret not in str(refused.value)


def test_directories_are_refused(tmp_path: Path) -> None:
    with pytest.raises(CredentialsRefused, match="No such file"):
        Credentials.read(tmp_path / "missing")
    with pytest.raises(CredentialsRefused, match="is not a regular file"):
        Credentials.read(tmp_path)
    os.mkfifo(tmp_path / "fifo", 0o600)
    with pytest.raises(CredentialsRefused, match="is not a regular file"):
        Credentials.read(tmp_path / "fifo")
