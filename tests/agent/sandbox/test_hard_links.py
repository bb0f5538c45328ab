"""Results contain no file of another user, also where the kernel lets users link to any file."""

import os
import threading
from pathlib import Path

import pytest

from trimast.agent.sandbox import output_files


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_foreign_file_is_no_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output_files, "are_hard_links_protected", lambda: False)
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    os.chown(sandbox, 1, 1)
    (tmp_path / "foreign").write_text("marker")
    os.link(tmp_path / "foreign", sandbox / "result")
    with pytest.raises(PermissionError, match="another user"):
        list(output_files.read_results(sandbox, "*", threading.Lock()))
