"""The check of other Python versions, with a fake micromamba."""

import os
from pathlib import Path

import pytest

from tests import pythons

MICROMAMBA = """#!/bin/sh
until [ "$1" = -p ]; do shift; done
mkdir -p "$2/bin"
ln -s /bin/false "$2/bin/python"
"""


@pytest.mark.long
def test_a_failed_installation_of_trimast_is_a_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "micromamba").write_text(MICROMAMBA)
    (tmp_path / "micromamba").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert pythons.main(["3.13"]) == 1
    assert capsys.readouterr().out == "3.13  installation: FAILED\n"
