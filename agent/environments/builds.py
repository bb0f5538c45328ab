"""Builds an environment with uv and rattler, as the Unix user of a task and within limits.

Installing a package runs its code, so a build has no right that the task lacks. It imports none of
our modules, since users may be unable to read the agent's installation. It gets copies of its
tools instead.
"""

import asyncio
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.config import AgentConfig
from trimast.agent.core.container_ids import cgroup_name
from trimast.agent.core.limits import OOM_SCORE_WITHOUT_REQUEST
from trimast.agent.environments.activation import VARIABLES_FILE, add_variables, read_variables
from trimast.agent.environments.caches import (
    CACHE_VARIABLE,
    UserCache,
    make_passable,
    make_private,
    name_environment,
)
from trimast.agent.environments.failures import BuildFailed, check_index, check_space, summarize
from trimast.agent.environments.index_settings import select_index_settings
from trimast.agent.launcher.messages import PATH, LaunchPhase, StartTask, TaskReport
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.steps import INTERRUPTED, StepRunner, new_step_id, plan_step_bounds
from trimast.model.command import Uri
from trimast.model.jobs.environments import CONDA_DIRECTORY, CONDA_PACKAGES
from trimast.model.jobs.info import InstanceId
from trimast.model.jobs.process_options import Environment
from trimast.model.units import MIB
from trimast.process import uv_messages
from trimast.process.tree_walk import walk_tree
from trimast.process.uv import find_uv

LOG_BYTES_MAX: Final = 64 * 1024
COMPILERS_MAX: Final = 8
WHEELS_MAX: Final = 1_000
_RATTLER_PYTHON: Final = ">=3.10"


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildRules:
    """The settings of builds; see `agent/config.py`.

    Attributes:
        hostname: The name of this agent in messages.
        environ: The variables of the agent.
    """

    hostname: str
    timeout_ms: int
    memory_mib: int
    package_index: str = field(repr=False)
    environ: Mapping[str, str] = field(repr=False)


def build_rules(config: AgentConfig, hostname: str) -> BuildRules:
    return BuildRules(
        hostname=hostname,
        timeout_ms=config.build_timeout_ms,
        memory_mib=config.build_memory_mib,
        package_index=config.package_index,
        environ=dict(os.environ),
    )


class BuildRequest(Struct, frozen=True, kw_only=True):
    """The environment that a launch needs.

    Attributes:
        user: The cluster user.
        task: The order that will start the task, from which steps take their user and limits.
    """

    environment: Environment
    archive: Uri
    user: str
    cache: UserCache
    task: StartTask

    @property
    def instance(self) -> InstanceId:
        return InstanceId.parse(self.task.launch.key.task_id)

    @property
    def owner(self) -> Owner:
        if self.task.user is None:
            return os.geteuid(), os.getegid()
        return self.task.user[:2]


class _Workspace:
    """The temporary files of a build, which may outlast the sandbox of its first task.

    The directory itself belongs to the agent. Methods block, and raise OSError.
    """

    def __init__(self, path: Path, request: BuildRequest) -> None:
        self.request = request
        self.path = path
        self.home = path / "home"
        self.tmp = path / "tmp"
        self.archive = path / "archive"
        self.log = path / "log"
        self.passwd = path / "passwd"
        self.uv_settings = path / "settings.toml"
        self.began_s = time.monotonic()

    def create(self) -> None:
        make_passable(self.path.parent)
        make_passable(self.path)
        make_private(self.home, self.request.owner)
        make_private(self.tmp, self.request.owner)
        make_private(self.archive, self.request.owner)
        self.write(self.log, b"")
        if self.request.task.passwd:
            shutil.copyfile(self.request.task.passwd, self.passwd)
            self.passwd.chmod(0o644)

    def write(self, path: Path, content: bytes) -> None:
        """Create a file that only the user can read."""
        path.touch(0o600)
        path.write_bytes(content)
        os.chown(path, *self.request.owner)

    def add_program(self, name: str) -> str:
        """Copy a program of this package to where the user can read it, and return its path."""
        self.write(self.path / name, Path(__file__).with_name(name).read_bytes())
        return str(self.path / name)

    def list_wheels(self) -> list[str]:
        """Return the paths of the wheels in the unpacked archive. Raises BuildFailed."""
        entries = walk_tree(self.archive, enters=lambda path: path == "wheels")
        paths = (entry.path for entry in entries if fnmatchcase(entry.path, "wheels/*.whl"))
        wheels = sorted(islice(paths, WHEELS_MAX + 1))
        if len(wheels) > WHEELS_MAX:
            raise BuildFailed(f"it exceeds the limit of {WHEELS_MAX} local packages")
        return [f"{self.archive}/{wheel}" for wheel in wheels]

    def read_log(self) -> str:
        with self.log.open("rb") as file:
            file.seek(max(0, self.log.stat().st_size - LOG_BYTES_MAX))
            return file.read(LOG_BYTES_MAX).decode(errors="replace")


class Builder:
    """Runs builds. The caller ensures that a user has only one at a time."""

    def __init__(self, rules: BuildRules, steps: StepRunner, fetcher: Fetcher) -> None:
        self._rules = rules
        self._steps = steps
        self._fetcher = fetcher
        self._tools_lock = threading.Lock()
        self._copied_tools: set[Path] = set()

    async def has_shared_python(self, request: BuildRequest) -> bool:
        """Return whether the task can use the submitter's interpreter, and so needs no build.

        Raises BuildFailed, Unavailable, OSError.
        """
        environment = request.environment
        script = f"import {environment.shared_module or 'sys'}, sys"
        if environment.python.replace(".", "").isdecimal():
            # On another machine, the same path may lead to a version that cannot load the pickles.
            version = tuple(map(int, filter(None, environment.python.split("."))))[:2]
            script += f"; sys.exit(sys.version_info[:{len(version)}] != {version})"
        async with _open_workspace(request) as workspace:
            command = (environment.shared_python, "-c", script)
            step = self._plan_step(workspace, command, request.task.environment)
            report = await self._steps.run(step, partial(self._check_time, workspace))
        return report.exit_code == 0

    async def build(self, request: BuildRequest) -> None:
        """Build an environment, and mark it as ready.

        Raises:
            BuildFailed, NoSpace, Unavailable: See `failures.py`.
            FetchFailed, OSError: The archive or the agent's own files are unusable.
        """
        cache = request.cache
        name = name_environment(request.environment.digest)
        try:
            with cache.reserve(name):
                await _run_to_completion(partial(cache.begin_build, name, request.owner))
                try:
                    async with _open_workspace(request) as workspace:
                        await self._install(workspace, name)
                finally:
                    await _run_to_completion(cache.record_downloads)
                await _run_to_completion(partial(cache.finish_build, name))
        except (FetchFailed, OSError) as error:
            check_space(str(error))
            raise

    async def _install(self, workspace: _Workspace, name: str) -> None:
        request = workspace.request
        await asyncio.to_thread(self._check_executable, request.cache.path)
        archive = replace(request.archive, extract=True, cache=True)
        await self._fetcher.fetch(
            (archive,), workspace.archive, request.owner, request.user, bounds=request.task.bounds
        )
        workspace.began_s = time.monotonic()  # Waiting for the masters does not count.
        wheels = await asyncio.to_thread(workspace.list_wheels)
        uv = await asyncio.to_thread(self._provide_tool, request, Path(find_uv()))
        directory = request.cache.environments / name
        variables = await asyncio.to_thread(self._configure_uv, workspace, directory)
        venv = request.cache.venv_of(name)
        pins = workspace.archive / CONDA_DIRECTORY
        is_conda = await asyncio.to_thread(os.path.lexists, pins)
        if is_conda:
            variables = await self._create_conda_prefix(workspace, str(uv), venv, variables)
        else:
            pins = workspace.archive
            await self._create_venv(workspace, str(uv), venv, variables)
        if not await asyncio.to_thread(os.path.lexists, venv / "bin" / "python"):
            return  # A conda environment may have only R or compilers.
        # An old conda environment may have a Python that uv refuses, even with nothing to install.
        has_pins = await asyncio.to_thread(os.path.lexists, pins / "requirements.txt")
        if has_pins or not is_conda:
            install = (str(uv), "pip", "install", f"--python={venv}", "--no-deps", *wheels)
            await self._install_packages(workspace, install, pins, variables)
        await self._compile(workspace, venv, variables)

    async def _create_venv(
        self, workspace: _Workspace, uv: str, venv: Path, variables: dict[str, str]
    ) -> None:
        python = workspace.request.environment.python
        create = (uv, "venv", "--no-project", f"--python={python}", str(venv))
        output = await self._run_step(workspace, create, variables)
        if output is not None:
            reason = (
                f"uv can neither find nor download Python {python} on {self._rules.hostname};"
                " install it in /usr/local/bin or on the agent's PATH, where all users can run it,"
                f" or pass --python-version 3.{sys.version_info.minor} if your packages allow that"
                f" ({summarize(output)})"
            )
            raise BuildFailed(reason, output)

    async def _create_conda_prefix(
        self, workspace: _Workspace, uv: str, prefix: Path, variables: dict[str, str]
    ) -> dict[str, str]:
        """Install the conda packages, and return the variables with their activation."""
        request = workspace.request
        rattler = await asyncio.to_thread(self._provide_tool, request, _find_rattler())
        program = await asyncio.to_thread(workspace.add_program, "install_conda.py")
        command = (
            *(uv, "run", "--no-project", f"--python={_RATTLER_PYTHON}", "python", "-I", program),
            str(rattler.parent),
            str(workspace.archive / CONDA_DIRECTORY / CONDA_PACKAGES),
            str(prefix),
            str(request.cache.downloads / "conda"),
            str(prefix.with_name(VARIABLES_FILE)),
        )
        output = await self._run_step(workspace, command, variables)
        if output is not None:
            check_index(output)
            raise BuildFailed(summarize(output) or "rattler has failed", output)
        # A package that is built from source may need the compilers of the environment.
        return add_variables(variables, await asyncio.to_thread(read_variables, prefix))

    async def _compile(self, workspace: _Workspace, venv: Path, variables: dict[str, str]) -> None:
        """Compile the packages, and an interpreter that was downloaded for them."""
        python = (f"{venv}/bin/python", "-EsS")
        program = await asyncio.to_thread(workspace.add_program, "compile_bytecode.py")
        cache = workspace.request.cache.downloads / "bytecode"
        # Each compiler is a process, and all must fit into the memory of a build.
        process_count = min(COMPILERS_MAX, os.cpu_count() or 1)
        command = (*python, program, str(venv.parent), str(cache), str(process_count))
        if await self._run_step(workspace, command, variables) is not None:
            # Conda also has versions of Python that are too old for that program.
            command = (*python, "-m", "compileall", "-qq", str(venv.parent))
            await self._run_step(workspace, command, variables)

    async def _install_packages(
        self, workspace: _Workspace, install: Sequence[str], pins: Path, variables: dict[str, str]
    ) -> None:
        """Install from the agent's index, or else from the open sources that the client names."""
        command = (*install, f"--requirements={pins}/requirements.txt")
        output = await self._run_step(workspace, command, variables)
        fallback = pins / "fallback.txt"
        if output is not None and await asyncio.to_thread(os.path.lexists, fallback):
            command = (*install, f"--requirements={fallback}")
            output = await self._run_step(workspace, command, variables)
        if output is None:
            return
        check_index(output)
        if uv_messages.is_unsatisfiable(output) or uv_messages.is_hash_mismatch(output):
            raise BuildFailed(
                f"{summarize(output)} (if the agent's index lacks your package, depend on its wheel"
                " file, which is then sent with the job)",
                output,
            )
        raise BuildFailed(summarize(output) or "uv has failed", output)

    def _check_executable(self, cache: Path) -> None:
        if os.statvfs(cache).f_flag & os.ST_NOEXEC:
            raise BuildFailed(
                f"{cache.parent} on {self._rules.hostname} is mounted with noexec; an operator must"
                " allow programs to run there"
            )

    def _provide_tool(self, request: BuildRequest, tool: Path) -> Path:
        """Return a path of a program or a Python package that the task's user can run."""
        if request.task.user is None:
            return tool
        copy = request.cache.path.with_name("tools") / tool.name
        with self._tools_lock:
            # The copy of an earlier agent may be of another version, or truncated by a power cut.
            if tool not in self._copied_tools or not copy.exists():
                self._copied_tools.discard(tool)
                copy.parent.mkdir(exist_ok=True)
                copy.parent.chmod(0o755)  # An import lists the directory.
                _copy_for_all(tool, copy)
                self._copied_tools.add(tool)
        return copy

    def _configure_uv(self, workspace: _Workspace, directory: Path) -> dict[str, str]:
        """Return the variables of uv. Jobs share environments, so a job contributes only PATH."""
        request = workspace.request
        cache = request.cache
        rules = self._rules
        index = select_index_settings(rules.environ, rules.package_index, request.task.user)
        workspace.write(workspace.uv_settings, index.uv_toml.encode())
        search_path = [request.task.environment["PATH"], PATH, f"{sys.base_prefix}/bin"]
        # Tasks do not inherit this, but it is where conda and environment modules add a Python.
        if agent_path := rules.environ.get("PATH"):
            search_path.append(agent_path)
        return index.variables | {
            "PATH": os.pathsep.join(search_path),
            "HOME": str(workspace.home),
            "TMPDIR": str(workspace.tmp),
            CACHE_VARIABLE: str(cache.downloads),
            "UV_CACHE_DIR": str(cache.downloads / "uv"),
            "UV_LINK_MODE": "copy",  # Through a hard link, a write would reach other environments.
            "UV_CONFIG_FILE": str(workspace.uv_settings),
            "UV_NO_WRAP": "1",
            # A downloaded interpreter is synced and evicted together with its environment.
            "UV_PYTHON_INSTALL_DIR": str(directory / "interpreter"),
            "UV_PYTHON_CACHE_DIR": str(cache.downloads / "interpreters"),
        }

    async def _run_step(
        self, workspace: _Workspace, command: Sequence[str], variables: dict[str, str]
    ) -> str | None:
        """Run a tool, and return None if it succeeds, or the log if it reports an error."""
        step = self._plan_step(workspace, command, variables)
        try:
            report = await self._steps.run(step, partial(self._check_limits, workspace))
            if report.exit_code == 0:
                return None
            self._check_exit(report)
        except BuildFailed as failure:
            failure.output = await asyncio.to_thread(workspace.read_log)
            raise
        output = await asyncio.to_thread(workspace.read_log)
        check_space(output)
        # On a full disk, uv may not even have been able to say so. This write then fails too.
        await asyncio.to_thread(workspace.write, workspace.path / "room", bytes(LOG_BYTES_MAX))
        return output

    def _check_exit(self, report: TaskReport) -> None:
        if report.memory:
            raise BuildFailed(
                f"it needs more than {self._rules.memory_mib} MiB of memory; an operator can raise"
                " the agent's --build-memory-mib"
            )
        if report.phase is not LaunchPhase.ENDED:
            raise BuildFailed(f"uv cannot run: {report.reason}")
        if report.signal == signal.SIGTERM:  # The machine is shutting down.
            raise Unavailable(INTERRUPTED)
        if report.signal is not None:
            raise BuildFailed(f"uv was killed by signal {report.signal}")

    def _check_limits(self, workspace: _Workspace) -> None:
        self._check_time(workspace)
        if workspace.request.cache.is_overfull:
            raise BuildFailed(
                "the environments that its user needs on this agent are too large; an operator can"
                " raise the agent's --user-cache-bytes-max"
            )

    def _check_time(self, workspace: _Workspace) -> None:
        timeout_ms = self._rules.timeout_ms
        if time.monotonic() - workspace.began_s > timeout_ms / 1000:
            raise BuildFailed(
                f"it took longer than {timeout_ms} ms; an operator can raise the agent's"
                " --build-timeout-ms"
            )

    def _plan_step(
        self, workspace: _Workspace, command: Sequence[str], variables: dict[str, str]
    ) -> StartTask:
        """Return an order that is isolated like the task, but uses the network of the machine."""
        task = workspace.request.task
        launch = new_step_id()
        namespaces = tuple(name for name in task.restrictions.namespaces if name != "net")
        return StartTask(
            launch=launch,
            program=command[0],
            arguments=tuple(command),
            environment=variables,
            directory=str(workspace.home),
            stdout=str(workspace.log),
            stderr=str(workspace.log),
            user=task.user,
            restrictions=replace(task.restrictions, rlimits=(), namespaces=namespaces),
            cgroup=cgroup_name(launch) if task.cgroup else "",
            bounds=plan_step_bounds(task.bounds, mem_bytes=self._rules.memory_mib * MIB),
            own_shm=task.own_shm,
            own_tmp=str(workspace.tmp) if task.own_tmp else "",
            oom_score_adj=OOM_SCORE_WITHOUT_REQUEST,  # Nobody has reserved its memory.
            passwd=str(workspace.passwd) if task.passwd else "",
        )


def _find_rattler() -> Path:
    """Return the directory of py-rattler, which the agent itself need not load."""
    spec = find_spec("rattler")
    if spec is None or spec.origin is None:
        raise BuildFailed("an operator must install py-rattler beside the agent")
    return Path(spec.origin).parent


def _copy_for_all(source: Path, copy: Path) -> None:
    """Copy a file or a directory so that all users can run it, whatever the umask."""
    if source.is_dir():
        shutil.rmtree(copy, ignore_errors=True)
        copy.mkdir()
        for entry in source.iterdir():
            _copy_for_all(entry, copy / entry.name)
    else:
        copy.unlink(missing_ok=True)
        shutil.copyfile(source, copy)
    copy.chmod(0o755)


@asynccontextmanager
async def _open_workspace(request: BuildRequest) -> AsyncIterator[_Workspace]:
    """Yield a new workspace. The next sweep deletes it, so that no task waits for that."""
    with request.cache.reserve(f"workspace-{os.urandom(8).hex()}") as path:
        workspace = _Workspace(path, request)
        await _run_to_completion(workspace.create)
        yield workspace


async def _run_to_completion(work: Callable[[], None]) -> None:
    """Call a function in a thread. A cancellation waits for it, so it cannot harm a later build."""
    call = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        await asyncio.shield(call)
    finally:
        await asyncio.wait([call])
