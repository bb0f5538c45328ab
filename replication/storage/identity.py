"""The identity of a data directory: its cluster, its replica, its disk, and how often it was used.

Raft assumes that a replica never forgets its vote and its log (Ongaro, "Consensus: Bridging Theory
and Practice", 2014, section 3.8). An emptied disk breaks that, and so does an old copy of a disk.
Each directory therefore has a random disk id, which tells an emptied disk from the one that voted
under the same name, and it counts its starts, which tells an old copy from the newest.
"""

import uuid
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct, ValidationError, convert
from msgspec.structs import asdict, replace

from trimast.replication.storage.checked_file import CheckedFileDamaged, read_checked, write_checked
from trimast.replication.storage.files import Directory
from trimast.replication.storage.term_file import COPIES, TermFile

IDENTITY_FILE: Final = "identity"
LOCK_FILE: Final = "lock"
STARTS_FILE: Final = "peers"
"""The file with each peer's number of starts when it was last seen."""

DATA_FORMAT: Final = 1
"""The format of the whole data directory. The identity file records it."""
_LEFTOVER_FILES: Final = frozenset({LOCK_FILE, *COPIES, IDENTITY_FILE + ".new", "lost+found"})
"""Files that a first start leaves when it is killed."""


class DataDirectoryRefused(Exception):
    """This process must not use the data directory. The message has the reason and the remedy."""


class DataFormatUnsupported(DataDirectoryRefused):
    """Another build wrote the data directory, in a format that this one cannot read."""


class Identity(Struct, frozen=True):
    """The replica that a directory belongs to.

    Attributes:
        starts: How many times a replica was started from this directory, this start included.
    """

    cluster_id: str
    replica_id: str
    disk_id: str
    starts: int


class IdentityFile:
    """The identity of the replica that is running."""

    def __init__(self, directory: Directory, identity: Identity) -> None:
        self._directory = directory
        self.identity = identity

    @classmethod
    def open(
        cls,
        directory: Directory,
        cluster_id: str,
        replica_id: str,
        *,
        new_disk_id: Callable[[], str] = lambda: uuid.uuid4().hex,
    ) -> IdentityFile:
        """Write the identity of a new directory, or check that of an old one, and count the start.

        Raises:
            DataDirectoryRefused: The directory belongs to another replica, is damaged, or is not
                a data directory.
        """
        try:
            if IDENTITY_FILE in directory.names():
                found = _read(directory)
                _check(found, cluster_id, replica_id)
                identity = replace(found, starts=found.starts + 1)
            else:
                _prepare(directory)
                identity = Identity(cluster_id, replica_id, new_disk_id(), 1)
            opened = cls(directory, identity)
            opened._store()
        except OSError as error:
            raise DataDirectoryRefused(f"the data directory cannot be used: {error}") from error
        return opened

    def replace_disk_id(self, new_disk_id: str) -> None:
        """Durably give the disk a new id, so that it does not vote until it has caught up."""
        self.identity = replace(self.identity, disk_id=new_disk_id, starts=1)
        self._store()

    def _store(self) -> None:
        store_identity(self._directory, self.identity)


def store_identity(directory: Directory, identity: Identity) -> None:
    """Write and sync the identity file."""
    write_checked(directory, IDENTITY_FILE, {"data_format": DATA_FORMAT, **asdict(identity)})


def read_identity(directory: Directory) -> Identity:
    """Read the identity and change nothing.

    Raises:
        DataDirectoryRefused: The identity file is missing or unreadable.
    """
    if IDENTITY_FILE not in directory.names():
        raise DataDirectoryRefused(f"there is no {IDENTITY_FILE!r}: not a data directory")
    return _read(directory)


def _check(found: Identity, cluster_id: str, replica_id: str) -> None:
    if found.cluster_id != cluster_id:
        raise DataDirectoryRefused(
            f"the data directory belongs to cluster {found.cluster_id!r}, not to {cluster_id!r}"
        )
    if found.replica_id != replica_id:
        raise DataDirectoryRefused(
            f"the data directory belongs to replica {found.replica_id!r}, not to {replica_id!r}"
        )


def _read(directory: Directory) -> Identity:
    try:
        fields = read_checked(directory, IDENTITY_FILE)
    except CheckedFileDamaged as error:
        raise DataDirectoryRefused(
            f"{error}. Keep this directory, and start with an empty one: if other members are "
            "running, this one rejoins by itself"
        ) from error
    _check_format(fields)
    try:
        return convert(fields, Identity)
    except ValidationError as error:
        raise DataDirectoryRefused(f"{IDENTITY_FILE} is damaged: {error}") from error


def check_format(directory: Directory) -> None:
    """Check that this build can read the directory, without changing it.

    A missing or damaged identity is not reported here, but by the code that opens the directory.

    Raises:
        DataFormatUnsupported: The directory has another format.
    """
    with suppress(OSError, CheckedFileDamaged):
        _check_format(read_checked(directory, IDENTITY_FILE))


def _check_format(fields: dict[str, Any]) -> None:
    found = fields.get("data_format")
    if found is None:
        raise DataFormatUnsupported(
            "the data directory was written by a development build from before format 1, and "
            "cannot be converted. It was not changed. Use that build, or a new data directory"
        )
    if found != DATA_FORMAT:
        raise DataFormatUnsupported(
            f"the data directory has format {found}, but this release reads format {DATA_FORMAT}. "
            "It was not changed. Use the release that wrote it, or a newer one"
        )


def _prepare(directory: Directory) -> None:
    """Prepare a new directory, which counts as empty until the identity is written."""
    foreign = [name for name in directory.names() if name not in _LEFTOVER_FILES]
    if foreign:
        raise DataDirectoryRefused(
            f"the data directory holds {foreign[0]!r} but no {IDENTITY_FILE!r}: it belongs to "
            "something else, or is damaged. Name an empty directory"
        )
    TermFile.create(directory)
