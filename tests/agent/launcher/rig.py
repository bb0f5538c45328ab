"""A real launcher for a test, and the agent's end of its socket."""

import os
import socket
import subprocess
import time
from collections.abc import Callable
from glob import glob
from pathlib import Path
from typing import Any

from agent.launcher.cgroups.contract import PROCESS
from agent.launcher.messages import Plain
from agent.launcher.processes import process_facts
from agent.launcher.wire import SOCKET_NAME, FrameReader, frame_of
from trimast.edge.own_modules import isolated_module_command

BOUNDS = {"cpu_shares": 102, "mem_bytes": 32 << 20, "mem_soft_bytes": 32 << 20, "pids_max": 100}


class Rig:
    """A launcher in a folder with a long name, and a connection to it."""

    def __init__(
        self,
        tmp_path: Path,
        idle_s: float = 60,
        root: str = "",
        module: str = "agent.launcher",
    ) -> None:
        self.module = module
        self.through: list[str] = []
        self.folder = tmp_path / ("long" * 40) / "launcher"
        self.folder.parent.mkdir(exist_ok=True)
        self.boxes = tmp_path
        self.idle_s = idle_s
        self.root = root
        self.processes: list[subprocess.Popen[bytes]] = []
        self.connection: socket.socket | None = None
        self.told: list[Plain] = []
        self.has_cgroups = False
        self.run()

    @property
    def process(self) -> "subprocess.Popen[bytes]":
        return self.processes[-1]

    def run(self) -> int:
        """Start a launcher. Returns the number of bytes that it has written, 0 if it has ended."""
        with (self.folder.parent / "log").open("ab") as log:
            process = subprocess.Popen(
                [
                    *self.through,
                    *isolated_module_command(self.module),
                    *(str(self.folder), str(self.idle_s), self.root),
                ],
                env={},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )
        self.processes.append(process)
        assert process.stdout is not None
        return len(process.stdout.read(1))

    def connect(self) -> Plain:
        """Returns its greeting."""
        if self.connection is not None:
            self.connection.close()
        self.connection = socket.socket(socket.AF_UNIX)
        self.connection.settimeout(10)
        folder = os.open(self.folder, os.O_RDONLY)
        self.connection.connect(f"/proc/self/fd/{folder}/{SOCKET_NAME}")
        os.close(folder)
        self.reader = FrameReader()
        self.told = []
        self.say(do="hello", version=1)
        greeting = self.next()
        self.has_cgroups = greeting["isolation"] != PROCESS
        return greeting

    def say(self, **message: Any) -> None:
        self.say_all([message])

    def say_all(self, messages: list[Plain]) -> None:
        """In one write, so that the launcher reads them together."""
        assert self.connection is not None
        self.connection.sendall(b"".join(map(frame_of, messages)))

    def next(self) -> Plain:
        assert self.connection is not None
        while not self.told:
            data = self.connection.recv(65536)
            assert data, "the launcher has hung up"
            self.told += self.reader.feed(data)
        return self.told.pop(0)

    def order(self, name: str, line: str, **more: Any) -> Plain:
        for stream in ("stdout", "stderr"):
            (self.boxes / f"{name}.{stream}").touch()
        return {
            "do": "start",
            "launch": name,
            "program": "/bin/sh",
            "arguments": ["sh", "-c", line],
            "environment": {"PATH": os.environ["PATH"], "BOX": str(self.boxes)},
            "folder": str(self.boxes),
            "stdout": str(self.boxes / f"{name}.stdout"),
            "stderr": str(self.boxes / f"{name}.stderr"),
            "user": None,
            **({"cgroup": f"g-{name}", "bounds": BOUNDS} if self.has_cgroups else {}),
            **more,
        }

    def start(self, name: str, line: str, **more: Any) -> None:
        self.say(**self.order(name, line, **more))

    def watch(
        self,
        name: str,
        pid: int = 0,
        start_ticks: int = 0,
        boot_id: str = "",
        folder: str = "",
    ) -> Plain:
        place = {"pid": pid, "start_ticks": start_ticks, "boot_id": boot_id}
        self.say(do="watch", launch=name, folder=folder or str(self.boxes), **place)
        return self.next()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
        if self.process.poll() is None:
            self.connect()
            self.say(do="end")
            self.process.wait(10)
        for process in self.processes:
            process.kill()
            process.communicate()
        if self.connection is not None:
            self.connection.close()


def await_that(is_true: Callable[[], bool]) -> None:
    end_s = time.monotonic() + 20
    while not is_true():
        assert time.monotonic() < end_s
        time.sleep(0.002)


def kind_of(rig: Rig) -> str:
    return str(rig.connect()["isolation"])


def groups_of(rig: Rig) -> list[str]:
    """All existing cgroups of tasks."""
    return sorted(
        {Path(path).name for path in glob(f"/sys/fs/cgroup/**/{rig.root}/g-*", recursive=True)}
    )


def is_alive(pid: int) -> bool:
    facts = process_facts(pid)
    return facts is not None and not facts.is_gone
