"""Identifies the build that this process runs."""

from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Final

from trimast.model.version import VERSION
from trimast.process.modules import IMPORT_ROOT, IS_INSTALLED

_PACKAGES: Final = (
    "trimast",
    *(() if IS_INSTALLED else ("agent", "master", "protos", "replication")),
)


@cache
def build_version() -> str:
    """Return the release with a digest of the source code, such as 1.0.0+3f2a9c1e.

    Servers call this when they start, since an upgrade may replace the files while they run. A
    checkout and its wheel have the same digest: their sources differ only in the prefix `trimast.`
    of imports.
    """
    digests = sorted(
        sha256(path.read_bytes().replace(b"trimast.", b"")).digest()
        for package in _PACKAGES
        for path in Path(IMPORT_ROOT, package).rglob("*.py")
    )
    return f"{VERSION}+{sha256(b''.join(digests)).hexdigest()[:8]}"
