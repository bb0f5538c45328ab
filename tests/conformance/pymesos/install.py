"""Installs pymesos into a separate directory: `python -m tests.conformance.pymesos.install`.

Neither Trimast nor other tests import it. The C extension of its HTTP parser does not compile with
Python 3.11, so only the Python files of that package are installed. The parser falls back to them.
"""

import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(sys.prefix) / "pymesos"
WHEELS: Final = ("pymesos==0.3.15", "addict==2.4.0", "kazoo==2.11.0", "six==1.16.0")
PARSER: Final = "http-parser==0.9.0"


def pip(*arguments: str) -> None:
    quiet = ("-q", "--disable-pip-version-check", "--no-deps", "--no-cache-dir")
    subprocess.run(
        [sys.executable, "-m", "pip", *arguments[:1], *quiet, *arguments[1:]], check=True
    )


def install() -> None:
    pip("install", "--target", str(DIRECTORY), "--upgrade", *WHEELS)
    with tempfile.TemporaryDirectory() as directory:
        pip("download", "--no-binary", ":all:", "--dest", directory, PARSER)
        (archive,) = Path(directory).glob("*.tar.gz")
        with tarfile.open(archive) as packed:
            for member in packed.getmembers():
                path = Path(member.name)
                if path.parts[1:-1] == ("http_parser",) and path.suffix == ".py":
                    content = packed.extractfile(member)
                    assert content is not None
                    (DIRECTORY / "http_parser").mkdir(exist_ok=True)
                    (DIRECTORY / "http_parser" / path.name).write_bytes(content.read())


if __name__ == "__main__":
    install()
