"""Serves LIST_FILES and READ_FILE of the operator API."""

import asyncio
import stat
from typing import Final

from trimast.agent.packs.file_routes import STATUS_OF_ERRNO
from trimast.agent.packs.files import FileInfo, PathLookup, SandboxPath, list_directory, read_range
from trimast.agent.packs.reader import INTERRUPTED
from trimast.mesos.calls import Refusal
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.agent import agent_pb2

READ_BYTES_MAX: Final = 1024 * 1024
_MODES: Final = {"d": stat.S_IFDIR, "l": stat.S_IFLNK, "-": stat.S_IFREG, "p": stat.S_IFIFO}


class FileCalls:
    """The handlers of the file calls."""

    def __init__(self, paths: PathLookup) -> None:
        self._paths = paths
        self._reader = paths.reader

    async def list(
        self, call: agent_pb2.Call.ListFiles, message: agent_pb2.Response.ListFiles
    ) -> None:
        """Handle LIST_FILES. Raises Refusal."""
        resolved = await self._resolve(call.path)
        try:
            files, _ = await asyncio.to_thread(list_directory, self._reader, resolved, call.path)
        except OSError as error:
            raise _refusal(error) from None
        message.SetInParent()
        for info in files:
            _fill(info, message.file_infos.add())

    async def read(
        self, call: agent_pb2.Call.ReadFile, message: agent_pb2.Response.ReadFile
    ) -> None:
        """Handle READ_FILE. Raises Refusal."""
        resolved = await self._resolve(call.path)
        if not resolved.run.can_serve():
            raise Refusal(410, INTERRUPTED)
        length = READ_BYTES_MAX
        if call.HasField("length"):
            length = min(call.length, READ_BYTES_MAX)
        try:
            message.size, message.data = await asyncio.to_thread(
                read_range, self._reader, resolved, call.offset, length
            )
        except OSError as error:
            raise _refusal(error) from None

    async def _resolve(self, path: str) -> SandboxPath:
        resolved = await asyncio.to_thread(self._paths.find, path)
        if resolved is None:
            raise Refusal(404, "The path is not in the sandbox of a task")
        return resolved


def _fill(info: FileInfo, message: mesos_pb2.FileInfo) -> None:
    message.path = info.path
    message.nlink = info.nlink
    message.size = info.size
    message.mtime.nanoseconds = info.mtime * 10**9
    message.mode = _mode(info.mode)
    message.uid = info.uid
    message.gid = info.gid


def _mode(text: str) -> int:
    """Parse the output of `stat.filemode`, ignoring the setuid, setgid and sticky bits."""
    bits = sum(
        1 << (8 - index) for index, mark in enumerate(text[1:10]) if mark not in {"-", "S", "T"}
    )
    return _MODES.get(text[0], 0) | bits


def _refusal(error: OSError) -> Refusal:
    reason = (error.strerror or "").lower()
    return Refusal(STATUS_OF_ERRNO.get(error.errno or 0, 500), reason)
