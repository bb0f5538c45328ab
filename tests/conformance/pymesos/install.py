"""Installs pymesos into a separate directory: `python -m tests.conformance.pymesos.install`.

Neither Trimast nor other tests import it. The C extension of its HTTP parser no longer compiles, so
only the Python files of that package are installed. The parser falls back to them.
"""

import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(sys.prefix) / "pymesos"
WHEELS: Final = ("pymesos==0.3.15", "addict==2.4.0", "kazoo==2.11.0", "six==1.16.0")
PARSER: Final = "http-parser==0.9.0"
_ONLY_WHEEL: Final = ("--python-version=3.7", "--platform=macosx_10_15_x86_64")
"""Selects the only wheel of the parser, since its sdist cannot even be inspected by pip."""


def pip(*arguments: str) -> None:
    quiet = ("-q", "--disable-pip-version-check", "--no-deps", "--no-cache-dir")
    subprocess.run(
        [sys.executable, "-m", "pip", *arguments[:1], *quiet, *arguments[1:]], check=True
    )


def install() -> None:
    pip("install", "--target", str(DIRECTORY), "--upgrade", *WHEELS)
    with tempfile.TemporaryDirectory() as directory:
        pip("download", *_ONLY_WHEEL, "--dest", directory, PARSER)
        (wheel,) = Path(directory).glob("*.whl")
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(DIRECTORY, [n for n in archive.namelist() if n.endswith(".py")])


if __name__ == "__main__":
    install()
