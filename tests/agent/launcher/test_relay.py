"""The relay passes each byte of input on once, and EOF only when the client says so."""

import os
import socket
from contextlib import closing
from pathlib import Path

from trimast.agent.launcher.relay import INPUT_HEADER, INPUT_RECEIPT, InputFeed
from trimast.agent.launcher.unix_sockets import listen_on_unix_socket


def test_repeated_truncated_and_misplaced_chunks_do_not_change_the_input(tmp_path: Path) -> None:
    stdin, target = os.pipe()
    with closing(listen_on_unix_socket(str(tmp_path / "s"))) as listener, open(stdin, "rb") as task:
        feed, directory = InputFeed(listener, target), os.open(tmp_path, os.O_RDONLY)

        def send(offset: int, data: bytes, *, is_last: bool, missing: int = 0) -> tuple[int, ...]:
            with socket.socket(socket.AF_UNIX) as agent:
                agent.connect(f"/proc/self/fd/{directory}/s")
                agent.sendall(INPUT_HEADER.pack(offset, len(data) + missing, is_last) + data)
                agent.shutdown(socket.SHUT_WR)
                feed.advance()
                return INPUT_RECEIPT.unpack(agent.recv(INPUT_RECEIPT.size))

        assert send(0, b"ab", is_last=False) == (2, False)
        assert send(0, b"abc", is_last=False) == (3, False)
        assert send(3, b"x", is_last=True, missing=1) == (3, False)
        assert send(9, b"x", is_last=True) == (3, False)
        assert send(3, b"d", is_last=True) == (4, True)
        os.close(directory)
        assert task.read() == b"abcd"
