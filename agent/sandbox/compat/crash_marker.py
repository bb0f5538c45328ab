"""Reads the crash marker of release 1.0, whose sandboxes have no checksums.

That file says in which boot, and until when, an agent ran without stopping in order.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.sandbox.contents import Note, write_note
from trimast.process.tree_walk import skip_forbidden, walk_tree

WRITEBACK_S: Final = 60
"""By default, Linux writes changed data to the disk after 30 to 35 s."""
_FILE: Final = ".running"


def mark_unsynced(root: Path, sandboxes: Iterable[Path]) -> None:
    """Mark what was written shortly before a crash, if there was one. Raises OSError."""
    path = root / _FILE
    this_boot = boot_id().encode()
    with suppress(FileNotFoundError):
        if path.read_bytes() != this_boot:
            since_s = path.stat().st_mtime - WRITEBACK_S
            for sandbox in sandboxes:
                if _has_changed(sandbox, since_s):
                    write_note(sandbox, Note.UNSYNCED, b"")
            os.sync()
        path.unlink()


def _has_changed(sandbox: Path, since_s: float) -> bool:
    try:
        if sandbox.lstat().st_ctime >= since_s:
            return True
        entries = walk_tree(sandbox, on_error=skip_forbidden)
        return any(entry.info.st_ctime >= since_s for entry in entries)
    except OSError:
        # Nothing that a task leaves behind may keep the agent from starting.
        return sandbox.exists()


def is_unsynced(sandbox: Path) -> bool:
    return os.access(f"{sandbox}{Note.UNSYNCED}", os.F_OK)
