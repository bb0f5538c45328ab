"""The launcher's journal, which records the start and exit of each task.

It consists of checksummed frames, like the agent's journal. A start is written without fsync,
because it matters only until the next reboot. An exit is on disk before the agent learns of it. A
damaged frame loses only its own records: the file is copied for inspection, the agent is told the
name of the copy, and the intact records remain in use.
"""

import os
from typing import Final

from trimast.agent.launcher.journal_format import (
    Preallocator,
    frame,
    free_bytes,
    read_intact_frames,
)
from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import NO_TOTALS, LaunchPhase, Lease, Shortage, Totals
from trimast.model.ids import LaunchId
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.jobs.start_error import StartError
from trimast.model.value import Value
from trimast.process.durable_files import sync_directory, write_all

NAME: Final = "journal"
BYTES_MAX: Final = 1024 * 1024


class LaunchStarted(Value, tag=True):
    """The start of a task. The fields are those of `Launch`.

    A stored record may have the `pid` 0, for a start that was not completed. `launcher` is unused.
    """

    launch: LaunchId
    pid: int
    start_ticks: int
    boot_id: str
    directory: str
    cgroup: str
    launcher: str
    has_new_cgroup: bool = False
    survives_oom: bool = False
    shortage: Shortage | None = None
    lease: Lease | None = None


class LaunchSignalled(Value, tag=True):
    launch: LaunchId
    mark: str


class LaunchEnded(Value, tag=True):
    launch: LaunchId
    phase: LaunchPhase
    exit_code: int | None
    signal: int | None
    reason: str
    memory: tuple[int | None, ...]
    totals: Totals = NO_TOTALS
    errno: int | None = None
    start_error: StartError | None = None
    shortage: Shortage | None = None
    placeholder_read: PlaceholderRead | None = None

    def __post_init__(self) -> None:
        if self.phase not in _FINAL_PHASES:
            raise ValueError(f"{self.phase} is not a final phase")


class LaunchForgotten(Value, tag=True):
    launch: LaunchId


Record = LaunchStarted | LaunchSignalled | LaunchEnded | LaunchForgotten
"""A journal record. Class names and the order of fields define the format."""
RECORDS: Final = Decoder[list[Record]](list[Record])


def started_record(launch: Launch) -> Record:
    return LaunchStarted(
        launch=launch.name,
        pid=launch.pid,
        start_ticks=launch.start_ticks,
        boot_id=launch.boot_id,
        directory=launch.directory,
        cgroup=launch.cgroup,
        launcher="",
        has_new_cgroup=launch.has_new_cgroup,
        survives_oom=launch.survives_oom,
        shortage=launch.shortage,
        lease=launch.lease,
    )


def marked_record(launch: Launch) -> Record:
    return LaunchSignalled(launch.name, launch.mark)


def ended_record(launch: Launch) -> Record:
    return LaunchEnded(
        launch=launch.name,
        phase=launch.phase,
        exit_code=launch.exit_code,
        signal=launch.signal,
        reason=launch.reason,
        memory=launch.memory,
        totals=launch.totals,
        errno=launch.errno,
        start_error=launch.start_error,
        placeholder_read=launch.placeholder_read,
        shortage=launch.shortage,
    )


class Journal:
    """The open journal of a launcher.

    Attributes:
        directory: The launcher's directory.
        launches: The recorded launches, in order.
        damage: For each damaged frame, the name of the copy and the offset in it.
    """

    def __init__(self, directory: str, *, bytes_max: int = BYTES_MAX) -> None:
        """Open and replay the journal, or raise OSError or JournalVersionError."""
        self.directory = directory
        self.launches: dict[LaunchId, Launch] = {}
        self.damage: list[str] = []
        self._path = os.path.join(directory, NAME)
        self._bytes_max = self._limit = bytes_max
        self._file = os.open(self._path, _FLAGS, 0o600)
        data = _read_all(self._file)
        payloads, good_bytes, damaged = read_intact_frames(data)
        damaged += self._replay(payloads)
        if damaged:
            self._keep_copy(data, damaged)
        elif good_bytes < len(data):
            # The last write was torn, so nothing depends on it.
            os.ftruncate(self._file, good_bytes)
        self._bytes = good_bytes
        self._has_unsynced_exits = bool(self.launches)  # The last launcher may have crashed.
        self._space = Preallocator(self._file, self._bytes)
        if damaged:
            self.rewrite(self.launches)

    def append(self, records: list[Record]) -> None:
        """Append records without fsync: they survive a crash, but not a power failure."""
        if records:
            data = frame(encode(records))
            write_all(self._file, data)
            self._bytes += len(data)
            self._space.extend(self._bytes)

    def append_exits(self, launches: list[Launch]) -> None:
        self.append([ended_record(launch) for launch in launches])
        self._has_unsynced_exits = True

    def sync_exits(self) -> None:
        """Fsync the journal if it has unsynced exit records."""
        if self._has_unsynced_exits:
            os.fdatasync(self._file)
            self._has_unsynced_exits = False

    def fileno(self) -> int:
        return self._file

    def shrink(self, launches: dict[LaunchId, Launch]) -> None:
        """Compact the journal if it has grown too large."""
        if self._bytes > self._limit and free_bytes(self._path) > 2 * self._bytes:
            self.rewrite(launches)

    def rewrite(self, launches: dict[LaunchId, Launch]) -> None:
        records = [record for launch in launches.values() for record in records_of(launch)]
        new_path = f"{self._path}.new"
        if os.path.exists(new_path):
            os.unlink(new_path)
        new_file = os.open(new_path, _FLAGS, 0o600)
        data = frame(encode(records)) if records else b""
        write_all(new_file, data)
        os.fsync(new_file)
        os.rename(new_path, self._path)
        sync_directory(os.path.dirname(self._path))
        os.close(self._file)
        self._file = new_file
        self._bytes = len(data)
        self._space = Preallocator(new_file, self._bytes)
        self._limit = max(self._bytes_max, 2 * self._bytes)

    def close(self) -> None:
        os.close(self._file)

    def _replay(self, payloads: list[tuple[int, bytes]]) -> list[int]:
        """Replay the frames, and return the offsets of those that are intact but undecodable."""
        invalid: list[int] = []
        for offset, payload in payloads:
            try:
                for record in RECORDS.decode(payload):
                    _replay_record(self.launches, record)
            except DecodeError:
                invalid.append(offset)
        return invalid

    def _keep_copy(self, data: bytes, damaged: list[int]) -> None:
        number = 1
        while os.path.exists(path := f"{self._path}.damaged-{number}"):
            number += 1
        copy = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        write_all(copy, data)
        os.fsync(copy)
        os.close(copy)
        self.damage = [f"{path} at byte {offset}" for offset in damaged]


_FLAGS: Final = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
_FINAL_PHASES: Final = {LaunchPhase.ENDED, LaunchPhase.FAILED, LaunchPhase.VANISHED}


def records_of(launch: Launch) -> list[Record]:
    records: list[Record] = []
    if launch.pid or launch.is_live:
        records.append(started_record(launch))
    if launch.mark:
        records.append(marked_record(launch))
    if not launch.is_live:
        records.append(ended_record(launch))
    return records


def _replay_record(launches: dict[LaunchId, Launch], record: Record) -> None:
    match record:
        case LaunchStarted(name, pid, start_ticks, boot_id, directory, cgroup):
            launches[name] = Launch(
                name,
                LaunchPhase.RUNNING,
                pid=pid,
                start_ticks=start_ticks,
                boot_id=boot_id,
                directory=directory,
                cgroup=cgroup,
                has_new_cgroup=record.has_new_cgroup,
                survives_oom=record.survives_oom,
                shortage=record.shortage,
                lease=record.lease,
            )
        case LaunchSignalled():
            if record.launch in launches:
                launches[record.launch].mark = record.mark
        case LaunchEnded():
            launch = launches.setdefault(record.launch, Launch(record.launch))
            launch.phase = record.phase
            launch.reason = record.reason
            launch.errno = record.errno
            launch.start_error = record.start_error
            launch.memory = record.memory
            launch.exit_code = record.exit_code
            launch.signal = record.signal
            launch.totals = record.totals
            launch.shortage = record.shortage
            launch.placeholder_read = record.placeholder_read
        case LaunchForgotten():
            launches.pop(record.launch, None)


def _read_all(file: int) -> bytes:
    parts: list[bytes] = []
    offset = 0
    while part := os.pread(file, 1 << 20, offset):
        parts.append(part)
        offset += len(part)
    return b"".join(parts)
