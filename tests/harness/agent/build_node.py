"""A containerizer that builds environments with the real uv, from an index on loopback."""

import asyncio
import gzip
import hashlib
import io
import os
import tarfile
import time
import zipfile
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from aiohttp import web
from aiohttp.test_utils import TestServer
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.fetcher_rig import Rig, fetching
from tests.harness.agent.one_agent import AGENT, task_info
from trimast.agent.core import events as ev
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.limits import Isolation
from trimast.agent.environments.builds import BuildRules
from trimast.agent.environments.caches import UserCaches
from trimast.agent.environments.provider import EnvironmentProvider
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.steps import StepRunner
from trimast.model.command import CommandInfo, Uri
from trimast.model.ids import JOBS, TaskId, TaskKey
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.process_options import Environment, ProcessOptions

FENCE: Final = 7
_PYPROJECT: Final = b'[build-system]\nrequires = []\nbuild-backend = "hooks"\nbackend-path = ["."]'


def make_wheel(name: str) -> bytes:
    """Return version 1 of a package whose module prints its name."""
    wheel = io.BytesIO()
    info = f"{name}-1.dist-info"
    with zipfile.ZipFile(wheel, "w") as files:
        files.writestr(f"{name}.py", "print(__name__)")
        files.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n")
        files.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        files.writestr(f"{info}/RECORD", "")
    return wheel.getvalue()


def make_tar(files: Mapping[str, bytes]) -> bytes:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return data.getvalue()


class Index:
    """A package index with the package `tiny`.

    Attributes:
        status: The status of all responses.
        is_responding: Requests hang while this is cleared.
    """

    def __init__(self) -> None:
        self.url = ""
        self.status = 200
        self.is_responding = asyncio.Event()
        self.is_responding.set()
        self.was_asked = asyncio.Event()
        self._files = {"tiny-1-py3-none-any.whl": make_wheel("tiny")}

    def add_source(self, code: str) -> None:
        """Add the package `source`, whose build runs this code."""
        files = {"source-1/pyproject.toml": _PYPROJECT, "source-1/hooks.py": code.encode()}
        self._files["source-1.tar.gz"] = gzip.compress(make_tar(files))

    async def respond(self, request: web.Request) -> web.Response:
        self.was_asked.set()
        await self.is_responding.wait()
        wanted = request.path.strip("/")
        if wanted in self._files:
            return web.Response(status=self.status, body=self._files[wanted])
        links = [f'<a href="/{name}">{name}</a>' for name in self._files if name.startswith(wanted)]
        return web.Response(status=self.status, text="".join(links), content_type="text/html")


class BuildNode:
    """The runtime of an agent. If the tests run as root, each cluster user has a uid.

    Attributes:
        ahead_s: How far the clock by which outcomes expire is ahead.
    """

    def __init__(self, root: Path, rig: Rig, index: Index) -> None:
        self.root = root
        self.index = index
        self.ahead_s = 0.0
        self._rig = rig
        self._users: dict[TaskKey, str] = {}
        self._events = defaultdict[TaskKey, asyncio.Queue[ContainerEvent]](asyncio.Queue)
        self.sandboxes = Sandboxes(root / "boxes", owner_of=lambda key, _: self._users[key])

    async def open(self, *, timeout_ms: int = 60_000) -> None:
        environ = {
            "PATH": str(self.root / "bin"),
            "PIP_CONFIG_FILE": os.devnull,
            "UV_CONFIG_FILE": os.devnull,
            "UV_HTTP_RETRIES": "0",
        }
        self.registry = CollectorRegistry()
        self.caches = UserCaches(self.root / "caches", "boot")
        self.caches.open()
        provider = EnvironmentProvider(
            self.caches,
            BuildRules(
                hostname="node",
                timeout_ms=timeout_ms,
                memory_mib=200,
                package_index=self.index.url,
                environ=environ,
            ),
            self._rig.fetcher,
            self.registry,
            steps=StepRunner(lambda order: self.tasks.link.send(order)),
            now_s=lambda: time.monotonic() + self.ahead_s,
        )
        self._rig.run_step = provider.steps.run
        uids = UidAllocator(self.root, range(900_000, 900_010))
        self.tasks: LauncherContainerizer = LauncherContainerizer(
            self.root / "launcher",
            self.sandboxes,
            lambda event: self._events[event.key].put_nowait(event),
            idle_s=5,
            isolation=IsolationSettings(Isolation.AUTO, root="trimast-test", client_uids=uids),
            fetcher=self._rig.fetcher,
            environments=provider,
        )
        await self.tasks.open()

    def start(
        self,
        command: str = "python -c 'import tiny'",
        *,
        user: str = "ann",
        requirements: str = "tiny==1",
        fallback: str = "",
        wheel: bytes = b"",
        conda: bytes = b"",
        python: str = ">=3.9",
        job: str = "job",
        attempt: int = 0,
        **fields: Any,
    ) -> TaskKey:
        """Start an instance. `fields` are those of its `Environment`."""
        files = {"requirements.txt": requirements.encode(), "python": python.encode()}
        if fallback:
            files["fallback.txt"] = fallback.encode()
        if conda:
            files["conda/packages.json"] = conda
        if wheel:
            files["wheels/local-1-py3-none-any.whl"] = wheel
        archive = make_tar(files)
        digest = hashlib.sha256(archive).hexdigest()
        self._rig.content[digest] = archive
        uri = Uri(f"trimast:#sha256={digest}", extract=False, output_file=ENVIRONMENT_ARCHIVE)
        key = TaskKey(JOBS, TaskId(f"{job}.{len(self._users)}.{attempt}"))
        self._users[key] = user
        info = CommandInfo(command, uris=(uri,), environment=(("OF_THE_JOB", "marker"),))
        order = StartProcess(
            agent_id=AGENT,
            key=key,
            fence=FENCE,
            task=replace(task_info(key), command=info),
            user=f"client:{user}" if user and os.geteuid() == 0 else "",
            owner=user,
            options=ProcessOptions(environment=Environment(digest, python, **fields)),
        )
        self.tasks.start(order)
        return key

    def sandbox_of(self, key: TaskKey) -> Path:
        return self.sandboxes.path(AGENT, key, FENCE)

    async def next_event(self, key: TaskKey) -> ContainerEvent:
        return await asyncio.wait_for(self._events[key].get(), 60)

    async def finish(self, key: TaskKey) -> str:
        """Wait for an instance, and return its output or why it has not started."""
        event = await self.next_event(key)
        while isinstance(event, ev.StartPostponed | ev.ProcessStarted):
            event = await self.next_event(key)
        self.tasks.forget(key, FENCE)
        if isinstance(event, ev.StartFailed):
            return f"{'declined' if event.is_declined else 'failed'}: {event.reason}"
        streams = [(self.sandbox_of(key) / name).read_text() for name in ("stdout", "stderr")]
        return "".join(streams).strip()

    def count_builds(self, result: str) -> float | None:
        name = "trimast_agent_environment_builds_total"
        return self.registry.get_sample_value(name, {"result": result})


@asynccontextmanager
async def start_build_node(**rules: int) -> AsyncIterator[BuildNode]:
    index = Index()
    app = web.Application()
    app.router.add_get("/{path:.*}", index.respond)
    with TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)  # Tasks have other users.
        async with TestServer(app) as server, fetching(Path(directory)) as rig:
            index.url = f"http://reader:password@127.0.0.1:{server.port}/"
            node = BuildNode(Path(directory), rig, index)
            await node.open(**rules)
            try:
                yield node
            finally:
                index.is_responding.set()
                await node.tasks.close(end=True)
