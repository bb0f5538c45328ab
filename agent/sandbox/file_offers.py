"""Passes open files of the agent to a process that the launcher starts.

That process cannot rely on /proc for this. Once a thread of the agent has acted as a user, the
kernel demands CAP_SYS_PTRACE there, which containers lack; see PR_SET_DUMPABLE in prctl(2).
"""

import asyncio
import secrets
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from trimast.agent.launcher.unix_sockets import listen_on_unix_socket

_PREFIX: Final = "offer-"


@contextmanager
def offer_files(directory: Path, files: Sequence[int]) -> Iterator[str]:
    """Yield the path of a socket whose first client gets the files, by `receive_files`.

    Args:
        directory: It must be private to the agent, since any client gets the files.

    Raises:
        OSError: The socket cannot be created, as on a disk without free inodes.
    """
    loop = asyncio.get_running_loop()
    path = directory.absolute() / f"{_PREFIX}{secrets.token_hex(8)}"

    def send_files() -> None:
        with suppress(OSError), listener.accept()[0] as client:  # The client reports a failure.
            socket.send_fds(client, [b"\0"], files)
        loop.remove_reader(listener)

    with listen_on_unix_socket(str(path)) as listener, ExitStack() as cleanup:
        cleanup.callback(path.unlink, missing_ok=True)
        loop.add_reader(listener, send_files)
        cleanup.callback(loop.remove_reader, listener)
        yield str(path)


def remove_stale_offers(directory: Path) -> None:
    """Delete the sockets that a killed agent has left. Call this before `offer_files`."""
    with suppress(OSError):
        for path in directory.glob(f"{_PREFIX}*"):
            path.unlink()
