import os
from pathlib import Path

import pytest

from trimast.agent.sandbox.last_line import read_last_line, read_last_lines


def test_the_last_line_is_neither_blank_nor_colored(tmp_path: Path) -> None:
    (tmp_path / "stderr").write_bytes(b"first\n10%\r\x1b[31mError:\tno\xff\x1b[0m\n \n\x00\n")
    assert read_last_line(f"{tmp_path}/stderr") == "Error: no\ufffd"


def test_only_a_file_of_the_task_itself_is_read(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("secret")
    os.link(tmp_path / "secret", tmp_path / "link")
    os.mkfifo(tmp_path / "pipe")
    assert [read_last_line(f"{tmp_path}/{name}") for name in ("link", "pipe", ".")] == [""] * 3


@pytest.mark.parametrize(
    ("secret", "printed", "line"),
    [
        (b"hunter2\n", b"bad hunter2!", "bad REDACTED!"),
        (b"hunter2", b"aHVudGVyMg== 68756e74657232", "REDACTED== REDACTED"),
        (b"a b&c", b"redis://:a%20b%26c@host", "redis://:REDACTED@host"),
        (b"BEGIN\nmiddle\nfinal", b"cannot parse middle", "cannot parse REDACTED"),
        (b"begins before the tail" * 200, b"begins before the tail" * 200 + b"!", "REDACTED!"),
    ],
    ids=["plain", "encoded", "url", "line", "long"],
)
def test_secrets_are_redacted(tmp_path: Path, secret: bytes, printed: bytes, line: str) -> None:
    (tmp_path / "stderr").write_bytes(b"earlier\n" * 2_000 + printed + b"\n")
    assert read_last_lines(f"{tmp_path}/stderr", [b"other", secret])[-1] == line
