"""Notices when a task reads a placeholder; see docs/decisions/0215-placeholders.md.

A placeholder that is closed before any change has been read. Each has a watch of inotify until it
is changed, so the other files of a task cause no events.

Events are missing after an overflow of the queue, beyond the kernel's limit on watches, and while
there was no launcher. The time of last access then decides at the exit. It can miss a read, but
it never fails a task that has read nothing.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from msgspec import Struct, field

from trimast.agent.launcher.json_codec import DecodeError, Decoder
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.log import log
from trimast.model.ids import LaunchId
from trimast.model.jobs.placeholder_files import (
    PLACEHOLDER_SIDECAR,
    PLACEHOLDER_TIME_S,
    OmittedPath,
    PlaceholderKind,
    PlaceholderRead,
    is_placeholder,
)
from trimast.process.system_calls import inotify_init, stop_watching, watch_file

# From inotify(7).
_MODIFY: Final = 0x2
_ATTRIB: Final = 0x4
_CLOSE_WRITE: Final = 0x8
_CLOSE_NOWRITE: Final = 0x10
_OVERFLOW: Final = 0x4000
_DONT_FOLLOW: Final = 0x2000000
_MASK: Final = _MODIFY | _ATTRIB | _CLOSE_WRITE | _CLOSE_NOWRITE | _DONT_FOLLOW
_EVENT: Final = struct.Struct("iI8x")
"""The watch and the mask. The event of a watched file has no name."""
_READ_BYTES: Final = 2 * 16_384 * _EVENT.size
"""Twice the usual length of the queue, so that one read takes all events that precede an exit."""
_LIST: Final = Decoder[list[OmittedPath]](list[OmittedPath])


class _Placeholder(Struct, frozen=True):
    launch: LaunchId
    sandbox: str
    name: str
    kind: PlaceholderKind
    omitted: OmittedPath

    def stat(self) -> os.stat_result | None:
        try:
            return os.lstat(f"{self.sandbox}/{self.name}")
        except OSError:
            return None

    def describe_read(self) -> PlaceholderRead:
        return PlaceholderRead(self.name, self.omitted.subject, self.omitted.remedy)


class _WatchedTask(Struct):
    """The placeholders of one task.

    Attributes:
        has_access_times: Whether its file system records them.
        has_gap: Whether events may be missing.
    """

    placeholders: list[_Placeholder]
    has_access_times: bool
    has_gap: bool
    watches: set[int] = field(default_factory=set)


class PlaceholderWatch:
    """The watches of all tasks.

    Attributes:
        events: A descriptor that is readable when `read_events` has work, or -1 without inotify.
    """

    def __init__(self) -> None:
        self._tasks: dict[LaunchId, _WatchedTask] = {}
        self._watches: dict[int, _Placeholder] = {}
        self.events = -1

    def begin(self, name: LaunchId, sandbox: str, *, has_gap: bool = False) -> None:
        """Watch the placeholders of a task, if it has any. Call this before it starts."""
        try:
            with open(f"{sandbox}{PLACEHOLDER_SIDECAR}", "rb") as file:
                listed = _LIST.decode(file.read())
            has_access_times = not os.statvfs(sandbox).f_flag & os.ST_NOATIME
        except OSError, DecodeError:
            return
        placeholders = [
            _Placeholder(name, sandbox, path, kind, omitted)
            for omitted in listed
            for path, kind in omitted.placeholders
        ]
        task = self._tasks[name] = _WatchedTask(placeholders, has_access_times, has_gap)
        try:
            for placeholder in placeholders:
                self._add_watch(task, placeholder)
        except OSError as error:
            log("placeholders_not_watched", launch=name, error=str(error))
            task.has_gap = True

    def _add_watch(self, task: _WatchedTask, placeholder: _Placeholder) -> None:
        if self.events == -1:
            self.events = inotify_init()
            os.set_blocking(self.events, False)
        info = placeholder.stat()
        if info is not None and is_placeholder(info):
            watch = watch_file(self.events, f"{placeholder.sandbox}/{placeholder.name}", _MASK)
            self._watches[watch] = placeholder
            task.watches.add(watch)

    def read_events(self) -> Iterator[tuple[LaunchId, PlaceholderRead]]:
        """Yield the reads that have happened since the last call."""
        data = b""
        if self.events != -1:
            with suppress(BlockingIOError):
                data = os.read(self.events, _READ_BYTES)
        events = list(_EVENT.iter_unpack(data))
        for watch, mask in events:
            if mask & _OVERFLOW:
                self._restart_watches()
            elif (placeholder := self._watches.get(watch)) and self._is_read(watch, mask):
                yield placeholder.launch, placeholder.describe_read()

    def _restart_watches(self) -> None:
        """Forget the placeholders that may have been changed without an event."""
        log("placeholder_events_lost")
        for task in self._tasks.values():
            task.has_gap = True
        for watch in list(self._watches):
            self._release_if_changed(watch)

    def _is_read(self, watch: int, mask: int) -> bool:
        placeholder = self._watches[watch]
        if mask & _CLOSE_NOWRITE:
            return True
        if mask & _CLOSE_WRITE:
            # A log is opened for writing even if nothing is logged.
            info = placeholder.stat()
            was_accessed = info is not None and info.st_atime != PLACEHOLDER_TIME_S
            return was_accessed or not self._tasks[placeholder.launch].has_access_times
        if mask & _MODIFY and placeholder.kind is PlaceholderKind.DATABASE:
            return True
        if mask & _ATTRIB:
            self._release_if_changed(watch)
        else:  # It has been written to, or is gone.
            self._release(watch)
        return False

    def _release_if_changed(self, watch: int) -> None:
        info = self._watches[watch].stat()
        if info is None or not is_placeholder(info):
            self._release(watch)

    def _release(self, watch: int) -> None:
        self._tasks[self._watches.pop(watch).launch].watches.remove(watch)
        stop_watching(self.events, watch)

    def end(self, launch: Launch) -> PlaceholderRead | None:
        """Stop watching a task that has exited. Return a read that no event has shown, or None."""
        task = self._tasks.get(launch.name)
        if task is None:
            return None
        for watch in list(task.watches):
            self._release(watch)
        del self._tasks[launch.name]
        if task.has_gap:
            for placeholder in task.placeholders:
                info = placeholder.stat()
                if info and is_placeholder(info) and info.st_atime != PLACEHOLDER_TIME_S:
                    return placeholder.describe_read()
        return None
