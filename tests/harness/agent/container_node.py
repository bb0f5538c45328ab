"""A containerizer on a real directory, with podman or a fake of it."""

import asyncio
import os
import py_compile
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, TypeVar

from msgspec.structs import replace

from tests.harness.agent import fake_podman
from tests.harness.agent.one_agent import AGENT, KEY, task_info
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.events import ProcessExited, ProcessVanished, VanishReason
from trimast.agent.core.limits import Isolation
from trimast.agent.launcher.cgroups.detection import cgroup_mounts, hierarchies
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.podman.containers import RECORDS
from trimast.agent.runtime.podman.records import container_name, owner_of
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping
from trimast.model.ids import LaunchId, TaskKey
from trimast.process.mounts import read_mounts

EventT = TypeVar("EventT")
REAL_IMAGE = "localhost/trimast-test:1"
FAKE_IMAGE = "good"
WAITING = "until test -e go; do sleep 0.05; done"
SUCCESS = ProcessExited(KEY, 7, 0, None)
UNCONFIRMED = ProcessVanished(KEY, 7, VanishReason.CONTAINER_UNKNOWN)


class ContainerNode:
    """A containerizer whose tasks run in containers.

    Args:
        image: The image of its tasks.
    """

    def __init__(self, root: Path, podman: PodmanRules, isolation: Isolation, image: str) -> None:
        self.root = root
        self.image = image
        self.podman = podman
        self.isolation = isolation
        self._isolation_settings = IsolationSettings(isolation, "trimast-test")
        self.boxes = Sandboxes(root / "boxes")
        self.events: list[ContainerEvent] = []
        self._changed = asyncio.Event()
        self.processes = self._make()

    def _make(self) -> LauncherContainerizer:
        return LauncherContainerizer(
            self.root / "launcher",
            self.boxes,
            self._on_event,
            idle_s=5,
            isolation=self._isolation_settings,
            podman=self.podman,
        )

    def _on_event(self, event: ContainerEvent) -> None:
        self.events.append(event)
        self._changed.set()

    def left_cgroups(self) -> list[str]:
        """Return the cgroups that remain after the node was closed with all its tasks."""
        root = self._isolation_settings.root_for(self.root / "launcher")
        mounts = hierarchies(*cgroup_mounts(read_mounts()))
        paths = [f"{mount}/{root}" for mount in mounts if root]
        return [path for path in paths if os.path.exists(path)]

    async def restart(self) -> None:
        await self.processes.close(end=False)
        self.events.clear()
        self.processes = self._make()
        await self.processes.open()

    def start(
        self,
        line: str,
        *,
        key: TaskKey = KEY,
        image: str = "",
        terminal: tuple[int, int] | None = None,
        ports: tuple[PortMapping, ...] = (),
        needs_lease: bool = False,
        **command: Any,
    ) -> None:
        network = Network.BRIDGE if ports else Network.NONE
        asked = ImageInfo(image or self.image, network=network)
        task = replace(
            task_info(key),
            command=CommandInfo(line, **command),
            container=ContainerInfo(image=asked, terminal=terminal, port_mappings=ports),
        )
        self.processes.start(StartProcess(AGENT, key, 7, task, "", needs_lease=needs_lease))

    def find(self, key: TaskKey = KEY) -> None:
        self.processes.find(FindProcess(AGENT, key, 7))

    async def next(
        self, kind: type[EventT] | tuple[type[EventT], ...], key: TaskKey = KEY
    ) -> EventT:
        async with asyncio.timeout(60):  # podman waits 20 s for a monitor that was killed.
            while True:
                for event in self.events:
                    if isinstance(event, kind) and getattr(event, "key", None) == key:
                        return event
                self._changed.clear()
                await self._changed.wait()

    async def termination(self) -> ContainerEvent:
        kinds: tuple[type[ContainerEvent], ...] = (ProcessExited, ProcessVanished)
        return await self.next(kinds)

    async def exit_code(self, key: TaskKey = KEY) -> int | None:
        return (await self.next(ProcessExited, key)).exit_code

    def pid(self, key: TaskKey = KEY) -> int:
        """Return the pid of the container's first process, or 0 if it has none yet."""
        file = self.root / "launcher" / RECORDS / f"{self._container(key)}.pid"
        return int(file.read_text() or 0) if file.exists() else 0

    def written(self, name: str = "stdout", key: TaskKey = KEY) -> str:
        box = self.boxes.find(key)
        assert box is not None
        return (box / name).read_text()

    def has_container(self, key: TaskKey = KEY) -> bool:
        name = self._container(key)
        asked = [self.podman.program, *self.podman.args, "container", "exists", name]
        return subprocess.run(asked, check=False).returncode == 0

    def _container(self, key: TaskKey) -> str:
        return container_name(LaunchId(key, 7), owner_of(self.root / "launcher"))


def fake_rules(directory: Path, monkeypatch: Any) -> PodmanRules:
    """Install the fake podman and its home in `directory`, and return the rules that use it."""
    directory.mkdir(exist_ok=True)
    (directory / "podman").mkdir(exist_ok=True)
    (directory / "runtime").mkdir(exist_ok=True)
    program = directory / "fake"
    # Python would compile a script at each call.
    compiled = py_compile.compile(fake_podman.__file__, doraise=True, cfile=f"{program}.pyc")
    script = Path(fake_podman.__file__).with_suffix(".sh")
    program.write_text(
        "#!/bin/sh\n"
        f"python='{sys.executable}'\n"
        f"module='{compiled}'\n"
        f"digest={fake_podman.DIGEST}\n"
        f"index={fake_podman.INDEX}\n"
        f". '{script}'\n"
    )
    program.chmod(0o755)
    monkeypatch.setenv("HOME", str(directory))
    return PodmanRules(str(program))


@cache
def why_no_real_podman() -> str:
    """Return why podman cannot run containers here, or "" if it can and has an image."""
    busybox = shutil.which("busybox")
    if shutil.which("podman") is None or busybox is None or os.geteuid() != 0:
        return "no podman, or no busybox, or not root"
    script = f"""
        directory=$(mktemp -d)
        trap 'rm -rf "$directory"' EXIT
        cd "$directory"
        mkdir bin tmp proc sys dev etc
        cp {busybox} bin/busybox
        for name in sh sleep true cat; do ln -s busybox bin/$name; done
        tar c . | podman {" ".join(real_rules().args)} import - {REAL_IMAGE}
        podman {" ".join(real_rules().args)} run --rm --network none --ulimit nofile=512:512 \\
            --ulimit nproc=512:512 {REAL_IMAGE} /bin/true
    """
    done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
    return done.stderr if done.returncode else ""


def real_rules() -> PodmanRules:
    runtime = next(filter(shutil.which, ("crun", "runc")), "crun")
    return PodmanRules("podman", ("--runtime", runtime))


def wrap_runtime(directory: Path, script: str) -> PodmanRules:
    """Return rules for the real podman whose OCI runtime is a shell script.

    Args:
        script: Finds the path of the real runtime in `$runtime`.
    """
    _, runtime = real_rules().args
    wrapper = directory / runtime
    wrapper.write_text(f"#!/bin/sh\nruntime={shutil.which(runtime)}\n{script}")
    wrapper.chmod(0o755)
    return PodmanRules("podman", ("--runtime", str(wrapper)))


def release(node: ContainerNode) -> None:
    """Let the task get past `WAITING`."""
    box = node.boxes.find(KEY)
    assert box is not None
    (box / "go").touch()


Story = Callable[[ContainerNode], Any]


def play(root: Path, rules: PodmanRules, isolation: Isolation, image: str, story: Story) -> None:
    """Run a story on a new node, and check that no cgroup remains."""

    async def main() -> None:
        node = ContainerNode(root, rules, isolation, image)
        try:
            await node.processes.open()
            await story(node)
        finally:
            await node.processes.close(end=True)
        assert node.left_cgroups() == []

    asyncio.run(main())
