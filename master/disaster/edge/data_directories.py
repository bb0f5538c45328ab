"""Inspects data directories, even while a master uses them."""

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from master.disaster.edge.failing import Failed
from replication.engine.disk.data_directory import IGNORED_FILES, check_data_format, is_in_use
from replication.engine.disk.files import OsDirectory
from replication.engine.disk.identity import DataFormatUnsupported
from replication.engine.rescue.inspecting import Findings, inspect

_TRIES: Final = 5
_PAUSE_S: Final = 0.2


@dataclass(frozen=True, slots=True)
class Found:
    """
    Attributes:
        in_use: a process uses it, and may have written more since. None: unknown.
    """

    path: Path
    in_use: bool | None
    findings: Findings


def look_at(path: Path) -> Found:
    """
    Raises:
        Failed: there is no such directory, it cannot be read, or it has another format.
    """
    try:
        is_directory = path.is_dir()
        names = OsDirectory(path).names() if is_directory else []
    except OSError as error:
        raise Failed(f"{path} cannot be read: {error.strerror}") from error
    if not is_directory:
        what = "is not a directory" if path.exists() else "does not exist"
        raise Failed(f"{path} {what}; name a master's data directory")
    if not any(name not in IGNORED_FILES for name in names):
        raise Failed(f"{path} is empty; name a master's data directory")
    try:
        check_data_format(path)
    except DataFormatUnsupported as error:
        raise Failed(str(error)) from error
    in_use = is_in_use(path)
    findings = inspect(OsDirectory(path))
    for _ in range(_TRIES - 1):
        if findings.is_sound or not is_in_use(path):
            break
        # The master may have written or removed a file while it was read.
        time.sleep(_PAUSE_S)
        findings = inspect(OsDirectory(path))
    return Found(path, in_use, findings)
