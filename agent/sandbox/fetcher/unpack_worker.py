"""The process that unpacks one large archive, as the task's user and within limits.

It starts as the agent's user, since others may be unable to read the agent's installation, and
gives up those rights before it reads the archive. Its argument names a socket, from which it
receives the archive and a file in memory. There it replaces the request with the response, so it
can also report that the disk is full.
"""

import codecs
import math
import os
import resource
import signal
import sys
from pathlib import Path

from msgspec import Struct, msgpack

from trimast.agent.launcher.unix_sockets import receive_files
from trimast.agent.sandbox.fetcher.archives import unpack
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.file_set import FileSet
from trimast.model.command import ArchiveKind
from trimast.model.units import MIB


class UnpackRequest(Struct, frozen=True, kw_only=True):
    """An archive, the state of its `SandboxTree`, and the `FetchRules` that apply to it."""

    kind: ArchiveKind
    name: str
    sandbox: bytes
    owner: Owner | None
    is_bundle: bool
    created: FileSet
    created_earlier: FileSet
    unpacked_bytes_max: int
    entries_max: int
    memory_mib: int
    timeout_ms: int


class UnpackResponse(Struct, frozen=True):
    """The outcome. `error` is "" after a success, and `errno` is set for an OSError."""

    created: FileSet
    error: str = ""
    errno: int | None = None


def main() -> None:
    archive, memory_file = receive_files(sys.argv[1], count=2)
    with os.fdopen(memory_file, "r+b") as channel:
        channel.seek(0)
        request = msgpack.decode(channel.read(), type=UnpackRequest)
        response = _respond(request, archive)
        channel.seek(0)
        channel.write(msgpack.encode(response))
        channel.truncate()


def _respond(request: UnpackRequest, archive: int) -> UnpackResponse:
    try:
        return UnpackResponse(_unpack(request, archive))
    except FetchFailed as error:
        return UnpackResponse(FileSet(), str(error).encode(errors="replace").decode())
    except OSError as error:
        return UnpackResponse(FileSet(), error.strerror or repr(error), error.errno)
    except MemoryError:
        pass  # Leaving this clause frees the memory.
    reason = (
        f"unpacking it exceeds the limit of {request.memory_mib} MiB of memory; use a tar.gz file,"
        " or let the task unpack it"
    )
    return UnpackResponse(FileSet(), reason)


def _unpack(request: UnpackRequest, archive: int) -> FileSet:
    # The user must share neither the agent's offset nor its right to write.
    source = os.open(f"/proc/self/fd/{archive}", os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    os.close(archive)
    tree = SandboxTree(Path(os.fsdecode(request.sandbox)), request.owner)
    tree.is_bundle = request.is_bundle
    tree.created = request.created
    tree.created_earlier = request.created_earlier
    rules = FetchRules(
        unpacked_bytes_max=request.unpacked_bytes_max, entries_max=request.entries_max
    )
    _confine(request)
    unpack(source, request.kind, request.name, tree, rules=rules, stop=StopFlag())
    return tree.created


def _confine(request: UnpackRequest) -> None:
    """Apply limits that need neither cgroups nor a living agent, and become the user."""
    for encoding in ("ascii", "cp437"):
        codecs.lookup(encoding)  # The user may be unable to import these.
    mapped_pages = int(Path("/proc/self/statm").read_bytes().split()[0])
    limit_bytes = mapped_pages * resource.getpagesize() + request.memory_mib * MIB
    resource.setrlimit(resource.RLIMIT_AS, (limit_bytes, limit_bytes))
    signal.alarm(math.ceil(request.timeout_ms / 1000))
    if request.owner is not None and os.geteuid() == 0:
        uid, gid = request.owner
        os.setgroups([])
        os.setgid(gid)
        os.setuid(uid)


if __name__ == "__main__":
    main()
