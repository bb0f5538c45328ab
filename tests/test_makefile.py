"""`make demo` installs only what users need; the tools of developers come with the tests."""

import shutil
import subprocess
from pathlib import Path

import pytest

MAKEFILE = Path(__file__).parent.parent / "Makefile"


@pytest.mark.parametrize(("target", "installs_tools"), [("demo", False), ("test", True)])
def test_only_tests_install_the_tools_of_developers(
    tmp_path: Path, target: str, installs_tools: bool
) -> None:
    """In a fresh clone; `make -n` prints the commands without running them."""
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / "tests/conformance/pymesos").mkdir(parents=True)
    (tmp_path / "tests/conformance/pymesos/install.py").touch()
    shutil.copy(MAKEFILE, tmp_path)
    command = ["make", "-n", target]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert "install -q --no-compile --disable-pip-version-check -e ." in done.stdout
    assert ("[dev]" in done.stdout) is installs_tools
