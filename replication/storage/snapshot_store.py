"""Stores snapshots in a data directory, and verifies the newest one at startup.

A snapshot gets its final name only when it is complete and durable, so a crash never leaves a
partial snapshot under that name. If that file is corrupt anyway, the disk is faulty and the replica
refuses to start, since its state would otherwise be empty without notice (S4c). All methods may be
called from the job thread.
"""

from collections.abc import Iterator
from typing import Final

from trimast.replication.membership import BLANK, Configuration
from trimast.replication.state_machine import Capture
from trimast.replication.storage.configuration_codec import ConfigurationUnreadable
from trimast.replication.storage.files import AppendOnlyFile, Directory
from trimast.replication.storage.snapshot_file import (
    SnapshotDamaged,
    SnapshotInfo,
    SnapshotReader,
    SnapshotWriter,
)

SNAPSHOT_SUFFIX: Final = ".snapshot"
_UNFINISHED: Final = "snapshot.unfinished"
_INCOMING: Final = "snapshot.incoming"


class SnapshotStore:
    """The snapshots in a replica's data directory.

    Attributes:
        newest: The snapshot that a restart would load. Only the event loop sets it.
    """

    def __init__(self, directory: Directory) -> None:
        """Find the newest snapshot and verify it completely.

        Raises:
            SnapshotDamaged: The snapshot is corrupt. The message names the file.
        """
        self._directory = directory
        self._incoming_file: AppendOnlyFile | None = None
        self._configuration_at_start = BLANK
        present = directory.names()
        for name in (_UNFINISHED, _INCOMING):
            if name in present:
                directory.remove(name)
        names = [name for name in present if name.endswith(SNAPSHOT_SUFFIX)]
        self.newest = self._check(names[-1]) if names else None

    def check_configuration(self, stored: Configuration) -> None:
        """Raise `ConfigurationUnreadable` if the snapshot at startup is ahead of `stored`.

        The replica would never apply the seal in between, and would count the votes of old members.
        """
        number = self._configuration_at_start.number
        if number > stored.number:
            raise ConfigurationUnreadable(
                f"the snapshot belongs to configuration {number}, but the file `configuration` is "
                "missing or older; keep this directory, and start with an empty one"
            )

    def chunks(self, info: SnapshotInfo) -> Iterator[bytes]:
        return SnapshotReader(self._directory, _name(info)).chunks()

    def read(self, info: SnapshotInfo, start: int, size_bytes: int) -> bytes:
        return self._directory.read_part(_name(info), start, size_bytes)

    def write(
        self, capture: Capture, index: int, term: int, configuration: Configuration | None = None
    ) -> Iterator[SnapshotInfo | None]:
        """Write a snapshot in short steps, the last of which yields the durable snapshot.

        An `OSError` leaves no file behind.
        """
        file = self._create(_UNFINISHED)
        try:
            writer = SnapshotWriter(file, index, term, configuration)
            for chunk in capture.chunks():
                writer.append(chunk)
                yield None
            info = writer.finish()
        except Exception:
            file.close()
            self._directory.remove(_UNFINISHED)
            raise
        file.close()
        self._keep(_UNFINISHED, info)
        yield info

    def begin_incoming(self) -> AppendOnlyFile:
        """Create the file for a snapshot from the leader, and abandon an unfinished one."""
        if self._incoming_file is not None:
            self._incoming_file.close()
        self._incoming_file = self._create(_INCOMING)
        return self._incoming_file

    def check_incoming(self, expected: SnapshotInfo) -> Iterator[bytes]:
        """Sync the received file, and verify it while yielding its chunks.

        Raises:
            SnapshotDamaged: The file differs from what the leader sent.
        """
        assert self._incoming_file is not None
        self._incoming_file.sync()
        self._incoming_file.close()
        self._incoming_file = None
        reader = SnapshotReader(self._directory, _INCOMING)
        yield from reader.chunks()
        if reader.info != expected:
            raise SnapshotDamaged(f"{reader.info} arrived instead of {expected}")

    def incoming_chunks(self) -> Iterator[bytes]:
        return SnapshotReader(self._directory, _INCOMING).chunks()

    def keep_incoming(self, info: SnapshotInfo) -> None:
        """Give the received file, which is already synced, its final and durable name."""
        self._keep(_INCOMING, info)

    def remove_all_but(self, kept: set[SnapshotInfo]) -> None:
        names = {_name(info) for info in kept}
        for name in self._directory.names():
            if name.endswith(SNAPSHOT_SUFFIX) and name not in names:
                self._directory.remove(name)
        self._directory.sync()

    def _create(self, name: str) -> AppendOnlyFile:
        if name in self._directory.names():
            self._directory.remove(name)
        return self._directory.create(name)

    def _keep(self, name: str, info: SnapshotInfo) -> None:
        self._directory.rename(name, _name(info))
        self._directory.sync()

    def _check(self, name: str) -> SnapshotInfo:
        reader = SnapshotReader(self._directory, name)
        for _ in reader.chunks():
            pass
        assert reader.info is not None
        if _name(reader.info) != name:
            raise SnapshotDamaged(f"snapshot {name} holds {_name(reader.info)}")
        self._configuration_at_start = reader.configuration
        return reader.info


def _name(info: SnapshotInfo) -> str:
    return f"{info.index:016x}{SNAPSHOT_SUFFIX}"
