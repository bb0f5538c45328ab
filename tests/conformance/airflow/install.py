"""Installs Airflow: `python -m tests.conformance.airflow.install`.

Neither Trimast nor other tests import it. pip needs a quarter of an hour for its dependencies.
"""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(sys.prefix) / "airflow"
PACKAGES: Final = ("apache-airflow==3.3.2", "avmesos-airflow-provider==0.4.0")
SKIP_REASON: Final = "needs Airflow: python -m tests.conformance.airflow.install"


def is_installed() -> bool:
    return (DIRECTORY / "installed").exists()


def install() -> None:
    """Raises CalledProcessError."""
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    uv = (sys.executable, "-m", "uv")
    subprocess.run([*uv, "venv", "-q", "--python", sys.executable, DIRECTORY], check=True)
    to = ("--system-certs", "--python", DIRECTORY / "bin" / "python")
    subprocess.run([*uv, "pip", "install", "-q", *to, *PACKAGES], check=True)
    (DIRECTORY / "installed").touch()


if __name__ == "__main__":
    install()
