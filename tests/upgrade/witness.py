"""A server outside the cluster that counts the starts of tasks, and decides when they finish."""

from collections.abc import Iterator
from contextlib import contextmanager
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Event, Thread
from typing import Final, Literal

_SHORT_S: Final = 3.0


class Witness(ThreadingTCPServer):
    """Tasks connect to this server, send their names, and wait for a line.

    Attributes:
        starts: The name of a task for each time that it has started.
        long_gate: Long tasks wait for this event.
        short_gate: Short tasks wait for this event, but only for a few seconds.
    """

    daemon_threads = True

    def __init__(self, host: str) -> None:
        super().__init__((host, 0), _Handler)
        self._device = f"/dev/tcp/{host}/{self.server_address[1]}"
        self.starts: list[str] = []
        self.long_gate = Event()
        self.short_gate = Event()

    def command(self, name: str, duration: Literal["long", "short", "none"]) -> str:
        """Return the shell command of a task. Its name may contain variables."""
        return f"bash -ec 'exec 3<>{self._device}; echo {name} {duration} >&3; read <&3'"

    def count(self, prefix: str) -> int:
        return sum(name.startswith(prefix) for name in self.starts)


class _Handler(StreamRequestHandler):
    server: Witness

    def handle(self) -> None:
        name, duration = self.rfile.readline().decode().split()
        self.server.starts.append(name)
        if duration == "long":
            self.server.long_gate.wait()
        if duration == "short":
            self.server.short_gate.wait(_SHORT_S)
        self.wfile.write(b"\n")


@contextmanager
def serve_witness(host: str) -> Iterator[Witness]:
    with Witness(host) as witness:
        Thread(target=witness.serve_forever).start()
        try:
            yield witness
        finally:
            witness.shutdown()
