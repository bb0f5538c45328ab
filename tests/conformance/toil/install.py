"""Installs Toil with Python 3.10: `python -m tests.conformance.toil.install`.

Neither Trimast nor other tests import it. A dependency does not compile with Python 3.11.
"""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(sys.prefix) / "toil"
PYTHON: Final = DIRECTORY / "bin" / "python"
PACKAGE: Final = "toil[mesos]==9.6.0"
SKIP_REASON: Final = "needs micromamba: python -m tests.conformance.toil.install"


def is_installed() -> bool:
    return (DIRECTORY / "installed").exists()


def install() -> None:
    """Raises CalledProcessError."""
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    create = ("micromamba", "create", "-qy", "-p", DIRECTORY, "-c", "conda-forge")
    subprocess.run([*create, "python=3.10", "pip"], check=True)
    subprocess.run([PYTHON, "-m", "pip", "install", "-q", PACKAGE], check=True)
    (DIRECTORY / "installed").touch()


if __name__ == "__main__":
    if shutil.which("micromamba"):
        install()
    else:
        sys.exit(SKIP_REASON)
