"""Tries Trimast with conda-forge's builds of Python: `python -m tests.pythons [3.13 ...]`.

They are built for old C libraries and lack system calls that Debian's Python has. Many scientists
use them.
"""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.harness.foreground import run_to_completion

ROOT: Final = Path(__file__).parent.parent
VERSIONS: Final = ("3.11", "3.12", "3.13", "3.14", "3.15")
TESTS: Final = (
    *("tests/agent/launcher", "tests/agent/runtime", "tests/replication"),
    *("tests/trimast/local", "tests/trimast/auth", "tests/trimast/net", "tests/trimast/process"),
)
"""Those of code that calls the system: only there do the builds differ."""
TOOLS: Final = ("hypothesis", "pytest", "pytest-timeout", "pytest-xdist")
COMPILED: Final = "aiohttp,cryptography,grpcio,protobuf,psutil"
"""Dependencies that would take an hour to build if there is no wheel."""


class NotThere(Exception):
    """There is no such Python, or no wheel of a dependency for it."""


def main(versions: Sequence[str]) -> int:
    if shutil.which("micromamba") is None:
        print("SKIPPED: micromamba is missing, which installs Python from conda-forge")
        return 0
    return max([_try(version) for version in versions or VERSIONS])


def _try(version: str) -> int:
    with TemporaryDirectory(prefix="trimast-python-") as directory:
        programs = Path(directory) / "env" / "bin"
        try:
            _install(version, programs)
        except NotThere as error:
            print(f"SKIPPED: Python {version} cannot be installed: {error}", flush=True)
            return 0
        demo = _run(programs / "trimast", "demo")
        quick = ("-m", "not long and not containers")
        tests = _run(programs / "pytest", "-q", "-n", "2", "-p", "no:cacheprovider", *quick, *TESTS)
    print(f"{version}  demo: {_verdict(demo)}  tests: {_verdict(tests)}", flush=True)
    return int(bool(demo or tests))


def _install(version: str, programs: Path) -> None:
    """Raises NotThere."""
    create = ("micromamba", "create", "-y", "-p", programs.parent, "-c", "conda-forge")
    pip = (programs / "python", "-m", "pip", "install", "-q", "--only-binary", COMPILED)
    for command in ((*create, f"python={version}", "pip"), (*pip, ROOT, *TOOLS)):
        done = subprocess.run(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
        )
        if done.returncode:
            raise NotThere(" ".join(done.stdout.split("\n")[-3:]).strip())


def _run(program: Path, *arguments: str) -> int:
    return run_to_completion([str(program), *arguments], cwd=ROOT)


def _verdict(exit_code: int) -> str:
    return "FAILED" if exit_code else "ok"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
