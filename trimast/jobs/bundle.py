"""Packs the files that are uploaded with a job."""

import gzip
import io
import os
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from trimast.jobs.description import BadDescription
from trimast.net.content import CONTENT_BYTES_MAX

_FIXED_MTIME_S: Final = 946_684_800
"""The mtime of all files in a bundle, so that equal contents produce equal bundles."""


def bundle(paths: Iterable[str | os.PathLike[str]]) -> bytes:
    """Return a compressed tar archive of files and directory trees.

    Paths below the current directory are preserved, so that a command can use them. Other paths are
    shortened to their base name.

    Raises:
        BadDescription: a file cannot be read, or the total size is too large.
    """
    archive = io.BytesIO()
    left = CONTENT_BYTES_MAX

    def normalize(info: tarfile.TarInfo) -> tarfile.TarInfo:
        nonlocal left
        left -= info.size
        if left < 0:
            raise BadDescription(
                f"files: the total size is more than {CONTENT_BYTES_MAX >> 20} MiB; put "
                "large files in a directory that the agents share, or list them in `uris`"
            )
        info.uid = info.gid = 0
        info.uname = info.gname = ""
        info.mtime = _FIXED_MTIME_S
        return info

    try:
        with (
            gzip.GzipFile(fileobj=archive, mode="wb", compresslevel=1, mtime=0) as packed,
            tarfile.open(fileobj=packed, mode="w", dereference=True) as tar,
        ):
            for path in sorted({os.path.abspath(path) for path in paths}):
                tar.add(path, _name_of(path), filter=normalize)
    except OSError as error:
        raise BadDescription(f"files: {error.filename}: {error.strerror}") from None
    return archive.getvalue()


def _name_of(path: str) -> str:
    here = Path.cwd()
    found = Path(path)
    return str(found.relative_to(here)) if found.is_relative_to(here) else found.name
