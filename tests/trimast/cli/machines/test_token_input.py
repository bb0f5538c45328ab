"""Tokens come from standard input or a file, since others can read command lines."""

import io
from pathlib import Path

import pytest

from trimast.cli.errors import InvalidUsage
from trimast.cli.machines.token_input import format_token_command, read_token
from trimast.model.identity import IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken

TOKEN = JoinToken(IdentityKind.AGENT, bytes(DIGEST_BYTES), bytes(SECRET_BYTES), ("10.0.0.1:5050",))


def test_a_token_is_read_from_standard_input_a_file_or_the_argument(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{TOKEN}\n".encode())))
    assert read_token("-") == TOKEN
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    assert read_token(str(tmp_path / "token")) == TOKEN
    assert read_token(str(TOKEN)) == TOKEN


def test_a_file_without_a_token_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidUsage, match=r"cannot read a token from .*missing"):
        read_token(str(tmp_path / "missing"))


def test_the_line_to_copy_shows_the_token_to_no_process() -> None:
    assert format_token_command(TOKEN, "join") == f"echo {TOKEN} | trimast join -"
