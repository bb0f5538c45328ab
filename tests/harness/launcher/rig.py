"""A real launcher for a test, and the agent's end of its socket."""

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from glob import glob
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, fields

from trimast.agent.launcher import messages
from trimast.agent.launcher.cgroups.interface import PROCESS
from trimast.agent.launcher.journal import RECORDS, Record
from trimast.agent.launcher.journal_format import read_frames
from trimast.agent.launcher.json_codec import encode
from trimast.agent.launcher.processes import process_facts
from trimast.agent.launcher.wire import LENGTH_BYTES, REPORTS, SOCKET_NAME, FrameReader
from trimast.model.ids import JOBS, FrameworkId, LaunchId, TaskId, TaskKey
from trimast.process.modules import isolated_module_command

BOUNDS = {"cpu_shares": 102, "mem_bytes": 32 << 20, "mem_soft_bytes": 32 << 20, "pids_max": 100}

Plain = dict[str, Any]
"""The fields of a message by name, with its class name as "type" and task ids for launch ids."""


def launch_id(name: str) -> LaunchId:
    framework_id = JOBS if name.startswith("job") else FrameworkId("f")
    return LaunchId(TaskKey(framework_id, TaskId(name)), 1)


def order_frame(order: Plain) -> bytes:
    """Return the frame of an order, without validating it."""
    given = dict(order)
    row = [given.pop("type")]
    for name in given.keys() & {"launch", "predecessor"}:
        given[name] = launch_id(given[name])
    if "launches" in given:
        given["launches"] = [launch_id(name) for name in given["launches"]]
    if hasattr(messages, row[0]):
        row += [given.pop(each.name, each.default) for each in fields(getattr(messages, row[0]))]
    assert not given, "the order has no such fields"
    body = encode(row)
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


def report_fields(report: messages.Report) -> Plain:
    kind, *values = json.loads(encode(report))
    plain = {"type": kind, **dict(zip(report.__struct_fields__, values, strict=True))}
    match report:
        case messages.TaskReport() | messages.ShortageReport():
            plain["launch"] = report.launch.key.task_id
        case messages.TaskList():
            plain["live"] = [launch.key.task_id for launch in report.live]
            plain["done"] = [launch.key.task_id for launch in report.done]
        case messages.UsageReport():
            plain["launches"] = {each.key.task_id: asdict(used) for each, used in report.launches}
        case _:
            pass
    return plain


class Rig:
    """A launcher in a directory with a long name, and a connection to it.

    Attributes:
        processes: The processes that the rig has started, which are launchers or their keepers.
        launcher: The pid of the launcher that sent the latest greeting.
    """

    def __init__(
        self,
        tmp_path: Path,
        idle_s: float = 60,
        root: str = "",
        module: str = "trimast.agent.launcher",
        through: Sequence[str] = (),
    ) -> None:
        self.module = module
        self.through = list(through)
        self.directory = tmp_path / ("long" * 40) / "launcher"
        self.directory.parent.mkdir(exist_ok=True)
        self.boxes = tmp_path
        self.idle_s = idle_s
        self.root = root
        self.processes: list[subprocess.Popen[bytes]] = []
        self.connection: socket.socket | None = None
        self.told: list[Plain] = []
        self.has_cgroups = False
        self.launcher = 0
        self.run()

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.processes[-1]

    def run(self, *options: str) -> int:
        """Start a launcher. Return the number of bytes that it wrote, or 0 if it has exited."""
        with (self.directory.parent / "log").open("ab") as log:
            process = subprocess.Popen(
                [
                    *self.through,
                    *isolated_module_command(self.module),
                    *(str(self.directory), str(self.idle_s), self.root, *options),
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
        """Connect to the launcher, and return its greeting."""
        if self.connection is not None:
            self.connection.close()
        self.connection = socket.socket(socket.AF_UNIX)
        # On an emulated machine, a batch of several hundred starts takes more than ten seconds.
        self.connection.settimeout(60)
        directory = os.open(self.directory, os.O_RDONLY)
        self.connection.connect(f"/proc/self/fd/{directory}/{SOCKET_NAME}")
        os.close(directory)
        self.reader = FrameReader(REPORTS)
        self.told = []
        self.say(type="Hello", version=1)
        greeting = self.next()
        self.has_cgroups = greeting["isolation"] != PROCESS
        self.launcher = greeting["pid"]
        return greeting

    def begin(self) -> None:
        """Start another launcher, and connect to it."""
        self.run()
        self.connect()

    def say(self, **message: Any) -> None:
        self.say_all([message])

    def say_all(self, orders: list[Plain]) -> None:
        """Send orders in one write, so that the launcher reads them together."""
        assert self.connection is not None
        self.connection.sendall(b"".join(map(order_frame, orders)))

    def next(self) -> Plain:
        assert self.connection is not None
        while not self.told:
            data = self.connection.recv(65536)
            assert data, "the launcher has hung up"
            self.told += map(report_fields, self.reader.feed(data))
        return self.told.pop(0)

    def order(self, name: str, line: str, **more: Any) -> Plain:
        for stream in ("stdout", "stderr"):
            (self.boxes / f"{name}.{stream}").touch()
        return {
            "type": "StartTask",
            "launch": name,
            "program": "/bin/sh",
            "arguments": ["sh", "-c", line],
            "environment": {"PATH": os.environ["PATH"], "BOX": str(self.boxes)},
            "directory": str(self.boxes),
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
        directory: str = "",
    ) -> Plain:
        place = {"pid": pid, "start_ticks": start_ticks, "boot_id": boot_id}
        self.say(type="WatchTask", launch=name, directory=directory or str(self.boxes), **place)
        return self.next()

    def records(self) -> list[Record]:
        """Return the complete records in the launcher's journal."""
        payloads, _ = read_frames((self.directory / "journal").read_bytes())
        return [record for payload in payloads for record in RECORDS.decode(payload)]

    def clear(self) -> None:
        """Kill and forget all tasks, and discard all reports, so that another test can follow."""
        self.connect()
        names = self._list_tasks()
        for name in names:
            self._kill_task(name)
        self.say(type="ForgetTasks", launches=names)
        assert self._list_tasks() == []
        if self.has_cgroups:
            await_that(lambda: groups_of(self) == [])

    def _list_tasks(self) -> list[str]:
        """Return the names of all tasks, and discard the reports that precede the response."""
        self.say(type="ListTasks")
        report = self.next()
        while report["type"] != "TaskList":
            report = self.next()
        return [*report["live"], *report["done"]]

    def _kill_task(self, name: str) -> None:
        """Kill a task unless it has exited, and wait for the report of its exit."""
        self.say(type="SignalTask", launch=name, number=int(signal.SIGKILL), mark="")
        report = self.watch(name)
        while report.get("launch") != name or report["phase"] == "running":
            report = self.next()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def kill_launcher(self) -> None:
        """Kill the launcher, but not its keeper."""
        assert self.launcher, "the rig has not connected yet"
        os.kill(self.launcher, signal.SIGKILL)
        await_that(lambda: not is_alive(self.launcher))

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
        if self.process.poll() is None:
            self.connect()
            self.say(type="Shutdown")
            self.process.wait(10)
        for process in self.processes:
            process.kill()
            process.communicate()
        if self.connection is not None:
            self.connection.close()


def kept_rig(tmp_path: Path, root: str) -> Iterator[Rig]:
    """Yield a rig whose launchers run below keepers, and check that every keeper exits with 0."""
    rig = Rig(tmp_path, root=root, module="trimast.agent.launcher.keeper")
    rig.connect()
    yield rig
    rig.connect()
    rig.say(type="Shutdown")
    for process in rig.processes:
        assert process.wait(10) == 0
        process.communicate()
    assert rig.connection is not None
    rig.connection.close()


def await_that(is_true: Callable[[], bool]) -> None:
    end_s = time.monotonic() + 20
    while not is_true():
        assert time.monotonic() < end_s
        time.sleep(0.002)


def isolation_of(rig: Rig) -> str:
    return str(rig.connect()["isolation"])


def groups_of(rig: Rig) -> list[str]:
    """Return all existing cgroups of tasks."""
    return sorted(
        {Path(path).name for path in glob(f"/sys/fs/cgroup/**/{rig.root}/g-*", recursive=True)}
    )


def is_alive(pid: int) -> bool:
    facts = process_facts(pid)
    return facts is not None and not facts.is_gone


OWN_NETWORK = {"namespaces": ["net"]}
"""A restriction that only root can apply."""
