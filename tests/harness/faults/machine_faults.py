"""Makes the disks, CPUs and links of real processes slow. Needs root."""

import asyncio
import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Final

_CGROUPS: Final = Path("/sys/fs/cgroup")
_IS_UNIFIED: Final = (_CGROUPS / "cgroup.controllers").exists()
_CPU_ROOT: Final = _CGROUPS if _IS_UNIFIED else _CGROUPS / "cpu"
_CPU_PERIOD_US: Final = 100_000


@contextmanager
def _running(*command: str, stderr: int | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process until the context exits, or until this process dies."""
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stderr=stderr) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def slow_syncs(pids: Iterable[int], delay_s: float) -> Iterator[None]:
    """Delay every fsync and fdatasync of these processes."""
    calls = "fsync,fdatasync"
    options = [f"--trace={calls}", f"--inject={calls}:delay_enter={round(delay_s * 1e6)}"]
    with ExitStack() as stack:
        for pid in pids:
            command = ["strace", "-f", "-o", os.devnull, *options, "-p", str(pid)]
            strace = stack.enter_context(_running(*command, stderr=subprocess.PIPE))
            assert strace.stderr is not None
            first_line = strace.stderr.readline()
            assert b"attached" in first_line, first_line
        yield


@contextmanager
def _cpu_cgroup(pids: Iterable[int]) -> Iterator[Path]:
    """Put these processes into a new cgroup, and into the root cgroup afterwards."""
    cgroup = _CPU_ROOT / f"trimast-fault-{os.getpid()}"
    cgroup.mkdir()
    try:
        for pid in pids:
            (cgroup / "cgroup.procs").write_text(str(pid))
        yield cgroup
    finally:
        while members := (cgroup / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (_CPU_ROOT / "cgroup.procs").write_text(members[0])
        cgroup.rmdir()


@contextmanager
def cpu_quota(pid: int, cores: float) -> Iterator[None]:
    """Limit a process to this fraction of a core."""
    with _cpu_cgroup([pid]) as cgroup:
        quota_file = cgroup / ("cpu.max" if _IS_UNIFIED else "cpu.cfs_quota_us")
        quota_file.write_text(str(round(cores * _CPU_PERIOD_US)))
        yield


@contextmanager
def busy_loops(pids: Iterable[int], count: int) -> Iterator[None]:
    """Let these processes compete with busy loops in one cgroup, which spares all others."""
    with _cpu_cgroup(pids) as cgroup, ExitStack() as stack:
        script = f"echo $$ > {cgroup}/cgroup.procs && while :; do :; done"
        loops = [stack.enter_context(_running("sh", "-c", script)) for _ in range(count)]
        try:
            yield
        finally:
            # A killed loop must run once to exit, so waiting for one at a time would take minutes.
            for loop in loops:
                loop.kill()


class DelayProxy:
    """Forwards TCP connections on loopback, with a delay in each direction.

    Attributes:
        delay_s: The mean delay. The jitter is up to half of it.
    """

    def __init__(self) -> None:
        self.delay_s = 0.0
        self._random = Random(0)
        self._servers: list[asyncio.Server] = []

    async def forward_to(self, port: int) -> int:
        """Return a new port whose connections are forwarded to `port`."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError, asyncio.CancelledError), closing(writer):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    def close(self) -> None:
        for server in self._servers:
            server.close()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        due_s = 0.0

        def deliver(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        with suppress(OSError), closing(writer):
            while data := await reader.read(65_536):
                delay_s = self.delay_s * self._random.uniform(0.5, 1.5)
                # Strictly later times keep the bytes in order.
                due_s = max(due_s + 1e-6, loop.time() + delay_s)
                loop.call_at(due_s, deliver, data)
            await asyncio.sleep(due_s - loop.time())
