"""Imports pysyncobj, and refuses any release other than the audited one.

`docs/development/pysyncobj-defects.md` lists its defects and our workarounds. All access to
pysyncobj goes through this module and `replication/raft/core.py`, which use these names:

* the module globals `createJournal` and `PIPE_NOTIFIER_ENABLED`;
* the methods `doTick`, `_applyCommand`, `_isLeader` and `_getLeader`;
* the properties `raftCommitIndex`, `raftLastApplied` and `raftCurrentTerm`;
* `__serializer`, `__raftLastApplied` and `__raftCommitIndex`, to install snapshots;
* `_poller`, which is never polled;
* `__sendAppendEntries` and `__newAppendEntriesTime`, to send without waiting for a heartbeat;
* the base classes `Journal`, `Node` and `Transport`.
"""

import _socket
import hashlib
import socket
from functools import cache
from pathlib import Path
from typing import Any, Final

from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

__all__ = [
    "NOT_SERIALIZING",
    "NO_OP",
    "VERSION",
    "Journal",
    "Node",
    "SyncObj",
    "SyncObjConf",
    "Transport",
    "prepare",
    "syncobj",
]

# Importing pysyncobj replaces this function with one that works only on Windows.
socket.inet_ntop = _socket.inet_ntop

VERSION_PINNED: Final = "0.3.17"
SHA256_PINNED: Final = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
NO_OP: Final[int] = syncobj._COMMAND_TYPE.NO_OP
NOT_SERIALIZING: Final[int] = syncobj.SERIALIZER_STATE.NOT_SERIALIZING


class PysyncobjNotAudited(Exception):
    """The installed pysyncobj is not the release whose defects the engine works around."""


def prepare() -> None:
    """Check the release, and replace the two globals for which pysyncobj has no setting."""
    path = Path(syncobj.__file__)
    found_sha256 = _hash_source(path)
    if found_sha256 != SHA256_PINNED:
        raise PysyncobjNotAudited(
            f"{path} is release {VERSION} with sha256 {found_sha256}; the engine needs release "
            f"{VERSION_PINNED} with sha256 {SHA256_PINNED}. Audit and simulate before changing it."
        )
    # S3: pysyncobj's journal never syncs. `journalFile` carries our journal instead of a file name.
    syncobj.createJournal = _our_journal
    # S7e: pysyncobj's pipe blocks after 65,536 proposals. We wake the event loop ourselves.
    syncobj.PIPE_NOTIFIER_ENABLED = False


@cache
def _hash_source(path: Path) -> str:
    """Return the SHA-256 of a module's file. Later changes do not affect the loaded module."""
    return hashlib.sha256(path.read_bytes()).hexdigest()


def _our_journal(journal: Any) -> Any:
    assert isinstance(journal, Journal), "only the write-ahead log is a journal here"
    return journal
