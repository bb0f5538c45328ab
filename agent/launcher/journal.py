"""The launcher's journal: records which tasks were started, and how they have ended.

It consists of checksummed frames, like the agent's journal. The start of a task is written without
fsync, because it matters only until the machine restarts. Its end is on disk before the agent
learns of it. A damaged frame costs only the records in it: the file is copied for inspection, the
agent is told the name of the copy, and the sound records remain in use.
"""

import json
import os
from typing import Any, Final

from agent.codecs.journal_format import frame, sound_frames
from agent.codecs.row_codec import RowCodec
from agent.codecs.value_codec import to_json
from agent.launcher.durable_files import sync_folder, write_all
from agent.launcher.launch import Launch
from agent.launcher.messages import LaunchPhase
from agent.launcher.preallocating import SpaceAhead, free_bytes

NAME: Final = "journal"
BYTES_MAX: Final = 1024 * 1024

Record = list[Any]
"""The kind of the record, then its fields in the order of its codec."""

_BEGAN: Final = RowCodec(
    Launch, "name", "pid", "start_ticks", "boot_id", "folder", "cgroup", "launcher", least=5
)
_MARKED: Final = RowCodec(Launch, "name", "mark", least=2)
_OVER: Final = RowCodec(Launch, "name", "phase", "exit_code", "signal", "why", "memory", least=5)


def started_record(launch: Launch) -> Record:
    return ["began", *_BEGAN.write(launch)]


def starting_record(name: str, boot_id: str, cgroup: str, launcher: str) -> Record:
    """A task that is about to start; its processes are those in the cgroup. It has no pid yet.

    Args:
        launcher: the mark of the launcher that starts it, see `mark_of`.
    """
    return started_record(Launch(name, boot_id=boot_id, cgroup=cgroup, launcher=launcher))


def marked_record(launch: Launch) -> Record:
    return ["marked", *_MARKED.write(launch)]


def ended_record(launch: Launch) -> Record:
    return ["over", *_OVER.write(launch)]


def forgotten_record(name: str) -> Record:
    return ["forgotten", name]


class Journal:
    """
    Attributes:
        folder: of the launcher.
        launches: as recorded, in order.
        damage: for each damaged frame, the name of the copy and the position in it.
    """

    def __init__(self, folder: str, *, bytes_max: int = BYTES_MAX) -> None:
        """Raises OSError."""
        self.folder = folder
        self.launches: dict[str, Launch] = {}
        self.damage: list[str] = []
        self._path = os.path.join(folder, NAME)
        self._bytes_max = self._limit = bytes_max
        self._file = os.open(self._path, _FLAGS, 0o600)
        data = _read_all(self._file)
        payloads, good_bytes, damaged = sound_frames(data)
        damaged += self._replay(payloads)
        if damaged:
            self._keep_copy(data, damaged)
        elif good_bytes < len(data):
            # The last write was interrupted, so nothing has depended on it.
            os.ftruncate(self._file, good_bytes)
        self._bytes = good_bytes
        self._has_unsynced_ends = bool(self.launches)  # Their launcher may have been killed.
        self._space = SpaceAhead(self._file, self._bytes)
        if damaged:
            self.rewrite(self.launches)

    def append(self, records: list[Record]) -> None:
        """Hand the records to the kernel: they survive this process, but not a power failure."""
        if records:
            data = frame(_to_bytes(records))
            write_all(self._file, data)
            self._bytes += len(data)
            self._space.extend(self._bytes)

    def append_ends(self, launches: list[Launch]) -> None:
        self.append([ended_record(launch) for launch in launches])
        self._has_unsynced_ends = True

    def sync_ends(self) -> None:
        """After this, all ends survive a power failure."""
        if self._has_unsynced_ends:
            os.fdatasync(self._file)
            self._has_unsynced_ends = False

    def shrink(self, launches: dict[str, Launch]) -> None:
        """If the journal has grown large, rewrite it with what still matters."""
        if self._bytes > self._limit and free_bytes(self._path) > 2 * self._bytes:
            self.rewrite(launches)

    def rewrite(self, launches: dict[str, Launch]) -> None:
        records = [record for launch in launches.values() for record in _records_of(launch)]
        new_path = f"{self._path}.new"
        if os.path.exists(new_path):
            os.unlink(new_path)
        new_file = os.open(new_path, _FLAGS, 0o600)
        data = frame(_to_bytes(records)) if records else b""
        write_all(new_file, data)
        os.fsync(new_file)
        os.rename(new_path, self._path)
        sync_folder(os.path.dirname(self._path))
        os.close(self._file)
        self._file = new_file
        self._bytes = len(data)
        self._space = SpaceAhead(new_file, self._bytes)
        self._limit = max(self._bytes_max, 2 * self._bytes)

    def close(self) -> None:
        os.close(self._file)

    def _replay(self, payloads: list[tuple[int, bytes]]) -> list[int]:
        """Returns the positions of frames that are whole but not understood."""
        invalid: list[int] = []
        for offset, payload in payloads:
            try:
                for line in payload.split(b"\n"):
                    _replay_record(self.launches, json.loads(line))
            except (ValueError, TypeError, KeyError, IndexError):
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
_ENDS: Final = {LaunchPhase.ENDED, LaunchPhase.FAILED, LaunchPhase.VANISHED}


def _records_of(launch: Launch) -> list[Record]:
    records = [started_record(launch)] if launch.pid or launch.is_live else []
    if launch.mark:
        records.append(marked_record(launch))
    if not launch.is_live:
        records.append(ended_record(launch))
    return records


def _replay_record(launches: dict[str, Launch], record: Record) -> None:
    kind, *row = record
    match kind:
        case "began":
            launch = _BEGAN.read(row)
            launches[launch.name] = launch
        case "marked":
            marked = _MARKED.read(row)
            if marked.name in launches:
                launches[marked.name].mark = marked.mark
        case "over":
            over = _OVER.read(row)
            if over.phase not in _ENDS:
                raise ValueError(f"not an end: {row}")
            launch = launches.setdefault(over.name, over)
            launch.phase, launch.memory = over.phase, over.memory
            launch.exit_code, launch.signal, launch.why = over.exit_code, over.signal, over.why
        case "forgotten":
            [name] = row
            launches.pop(name, None)
        case _:
            raise ValueError(f"unknown kind of record: {kind}")


def _to_bytes(records: list[Record]) -> bytes:
    return "\n".join(map(to_json, records)).encode("ascii")


def _read_all(file: int) -> bytes:
    parts: list[bytes] = []
    offset = 0
    while part := os.pread(file, 1 << 20, offset):
        parts.append(part)
        offset += len(part)
    return b"".join(parts)
