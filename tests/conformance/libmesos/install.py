"""Installs the driver of libmesos: `python -m tests.conformance.libmesos.install`.

Neither Trimast nor other tests import it. Its developers have built it for Python 2.7, and for
libraries that a current Debian no longer installs. All are unpacked into a separate directory.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

DIRECTORY: Final = Path(sys.prefix) / "libmesos"
PYTHON: Final = DIRECTORY / "env" / "bin" / "python"
RELEASE: Final = "1.11.0.linux-x86_64"
CONDA: Final = ("python=2.7.15", "openssl=1.0.2u", "libcurl=7.64.0", "pip=20.1.1")
WHEELS: Final = ("protobuf==3.17.3", "six==1.17.0")
DEBIAN: Final = (
    *("libsvn1", "libapr1", "libaprutil1", "libutf8proc2", "liblz4-1", "libsasl2-2", "libexpat1"),
)
SKIP_REASON: Final = (
    "needs micromamba, apt-get and x86_64: python -m tests.conformance.libmesos.install"
)


def is_installed() -> bool:
    return (DIRECTORY / "installed").exists()


def environment() -> Mapping[str, str]:
    """For programs with the driver."""
    libraries = [DIRECTORY / "env/lib"]
    libraries += [DIRECTORY / "debian" / part / "x86_64-linux-gnu" for part in ("usr/lib", "lib")]
    return {
        **os.environ,
        "LD_LIBRARY_PATH": ":".join(map(str, libraries)),
        "PYTHONPATH": str(DIRECTORY / "python"),
        "LIBPROCESS_IP": "127.0.0.1",
    }


def install() -> None:
    """Raises CalledProcessError."""
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    for name in ("python/mesos", "debian"):
        (DIRECTORY / name).mkdir(parents=True)
    env = DIRECTORY / "env"
    _run("micromamba", "create", "-qy", "-p", env, "-c", "conda-forge", *CONDA)
    _run(PYTHON, "-m", "pip", "install", "-q", *WHEELS)
    for package in ("scheduler", "interface"):
        _unpack(f"mesos.{package}==={RELEASE}")
    (DIRECTORY / "python" / "mesos" / "__init__.py").touch()
    _run("apt-get", "download", *DEBIAN, directory=DIRECTORY / "debian")
    for archive in (DIRECTORY / "debian").glob("*.deb"):
        _run("dpkg-deb", "-x", archive, DIRECTORY / "debian")
    (DIRECTORY / "installed").touch()


def _unpack(package: str) -> None:
    """The archives have no setup.py, so pip downloads and unpacks them, and then gives up."""
    with TemporaryDirectory() as directory:
        # It fails always, so what is there afterwards counts.
        subprocess.run(
            [
                *(PYTHON, "-m", "pip", "download", "-q", "--no-deps", "--no-clean"),
                *("--no-binary", ":all:", "-d", directory, package),
            ],
            env={**os.environ, "TMPDIR": directory},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            check=False,
        )
        [found] = Path(directory).glob("**/dist-packages/mesos")
        shutil.copytree(found, DIRECTORY / "python" / "mesos", dirs_exist_ok=True)


def _run(*command: str | Path, directory: Path | None = None) -> None:
    subprocess.run(command, cwd=directory, check=True)


if __name__ == "__main__":
    if all(map(shutil.which, ("micromamba", "apt-get"))):
        install()
    else:
        sys.exit(SKIP_REASON)
