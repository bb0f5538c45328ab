import os
from pathlib import Path

from agent.sandbox.last_line import read_last_line


def test_the_last_line_is_neither_blank_nor_colored(tmp_path: Path) -> None:
    (tmp_path / "stderr").write_bytes(b"first\n10%\r\x1b[31mError:\tno\xff\x1b[0m\n \n\x00\n")
    assert read_last_line(f"{tmp_path}/stderr") == "Error: no\ufffd"


def test_only_a_file_of_the_task_itself_is_read(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("secret")
    os.link(tmp_path / "secret", tmp_path / "link")
    os.mkfifo(tmp_path / "pipe")
    assert [read_last_line(f"{tmp_path}/{name}") for name in ("link", "pipe", ".")] == [""] * 3
