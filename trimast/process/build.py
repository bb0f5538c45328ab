"""Identifies the build that this process runs."""

import os
from functools import cache
from hashlib import sha256
from pathlib import Path

from trimast.model.version import VERSION
from trimast.process.modules import IMPORT_ROOT


@cache
def build_version() -> str:
    """Return the release with a digest of the source code, as in VERSION+3f2a9c1e.

    Servers call this when they start, since an upgrade may replace the files while they run. A
    checkout and its wheel have the same digest.
    """
    digests = []
    for directory, subdirectories, names in os.walk(Path(IMPORT_ROOT, "trimast"), followlinks=True):
        if "plugins" in subdirectories:
            subdirectories.remove("plugins")  # The wheel has them elsewhere.
        sources = (Path(directory, name) for name in names if name.endswith(".py"))
        digests += [sha256(source.read_bytes()).digest() for source in sources]
    return f"{VERSION}+{sha256(b''.join(sorted(digests))).hexdigest()[:8]}"
