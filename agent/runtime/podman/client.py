"""Calls podman: to pull images, and to inspect, signal, pause and remove containers.

`podman run` is called by the launcher, not here.
"""

import asyncio
import contextlib
import json
import os
import shutil
import sys
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import structlog
from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.launcher import proc_stat
from trimast.agent.launcher.messages import PATH
from trimast.agent.runtime.podman import error_messages, security_modules
from trimast.agent.runtime.podman.command import LABEL_LAUNCH, LABEL_OWNER
from trimast.agent.runtime.podman.error_messages import summarize
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.model.jobs.image_reference import is_local
from trimast.model.units import MIB
from trimast.model.value import Value

log = structlog.get_logger()

COMMAND_TIMEOUT_S: Final = 60.0
PING_TIMEOUT_S: Final = 330.0
"""Longer than the stall monitor waits for a busy component."""
OUTPUT_BYTES_MAX: Final = 32 * 1024 * 1024
"""The authors of images and registries choose much of what podman prints."""
ERROR_BYTES_MAX: Final = 64 * 1024
MEMORY_MIB_MAX: Final = 2048
_MEMORY_POLL_S: Final = 0.2
_IMAGE_COMMANDS: Final = ("pull", "manifest", "save")
"""Commands whose memory depends on an image, and is therefore limited."""
_CHUNK_BYTES: Final = 64 * 1024
_STORAGE_COMMANDS: Final = ("pull", "rm", "rmi")
"""Commands that lock podman's storage for a time that depends on the image or the task."""
_DIE_WITH_PARENT: Final = """
import ctypes, os, signal, sys
PR_SET_PDEATHSIG = 1
ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
os.execv(sys.argv[1], sys.argv[1:])
"""
"""A program of its own, since a process with gRPC threads must run no code after a fork."""
_ANONYMOUS_NAME_CHARS: Final = 64
_VERSION_AND_RUNTIME: Final = "{{.Version.Version}} {{.Host.OCIRuntime.Path}}"
_DIGESTS: Final = "{{.Digest}}{{range .RepoDigests}} {{.}}{{end}}"
_ID_AND_NAMES: Final = "{{.ID}}{{range .RepoTags}} {{.}}{{end}}{{range .RepoDigests}} {{.}}{{end}}"
_ALL_NAMES: Final = "{{range .RepoTags}} {{.}}{{end}}{{range .NamesHistory}} {{.}}{{end}}"
_INHERITED_VARIABLES: Final = (
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "XDG_RUNTIME_DIR",
    "CONTAINERS_CONF",
    "CONTAINERS_STORAGE_CONF",
    "CONTAINERS_REGISTRIES_CONF",
    "REGISTRY_AUTH_FILE",
)
"""Variables of the agent's own environment that configure podman."""


class PodmanFailed(Exception):
    """A podman command failed. The message names the command and includes podman's error."""


class RegistryUnavailable(PodmanFailed):
    """The registry of an image is unreachable or overloaded, so a later try may succeed."""


class StoreFull(PodmanFailed):
    """A pull has run out of disk space."""


class ContainerOutcome(Value):
    """Whether a container has run, and how it has exited.

    Attributes:
        has_run: The container has been started at some point.
        exit_code: None if it is still running, or was killed together with its monitor.
        is_oom: The kernel has killed one of its processes for exceeding the memory limit.
    """

    has_run: bool
    exit_code: int | None
    is_oom: bool


class ContainerState(Struct, frozen=True):
    """The state of a container, as podman reports it.

    Attributes:
        finished_s: The Unix time of its exit; negative if it has not exited.
        address: The container's own IP address; "" if it has none.
        writable: The directories with its changes to the image, and its anonymous volumes.
        gateway: The IP address of its gateway; "" if it has none.
        image_name, image_id: Its image. The name is a full name.
    """

    outcome: ContainerOutcome
    finished_s: float
    address: str = ""
    writable: tuple[Path, ...] = ()
    gateway: str = ""
    image_name: str = ""
    image_id: str = ""


class StoredImage(Struct, frozen=True):
    """An image in podman's store.

    Attributes:
        is_used: A container has it, whoever has created that.
    """

    names: tuple[str, ...]
    is_used: bool
    size_bytes: int = 0


class Installation(Struct, frozen=True):
    """The installed podman.

    Attributes:
        release: Its major and minor version.
        runtime: The path of the OCI runtime for new containers.
        run_options: The global options with which `podman run` uses that runtime.
    """

    release: tuple[int, int]
    runtime: str
    run_options: tuple[str, ...] = ()


class Podman:
    def __init__(self, rules: PodmanRules) -> None:
        self._rules = rules
        self._installation: Installation | None = None
        self.problem = ""
        """Why containers may not work, with the remedy. It is known after the first of them."""
        self._is_needed = False
        self._running_commands = Counter[str]()

    def program(self) -> str:
        """Return the path of podman. Raises PodmanFailed."""
        if not self._rules.program:
            raise PodmanFailed("tasks with images are disabled on this agent: see --podman")
        path = shutil.which(self._rules.program, path=environment()["PATH"])
        if path is None:
            raise PodmanFailed(
                f"{self._rules.program} is not installed on this machine, and tasks with images"
                " need it: install podman, or set its path with --podman"
            )
        return path

    async def check(self) -> None:
        """Check that podman works, unless an earlier check has passed. Raises PodmanFailed."""
        self.program()
        self._is_needed = True
        await self.describe()

    async def ping(self) -> None:
        """Wait until podman responds or times out. Do nothing until a task has needed it."""
        if self._is_needed:
            # An error is a response: tasks fail with it at once, and nothing is stuck.
            with contextlib.suppress(PodmanFailed):
                await self._run(
                    "image", "exists", "localhost/trimast-ping", timeout_s=PING_TIMEOUT_S
                )

    def is_changing_storage(self) -> bool:
        """Return whether a command is running for which all others may have to wait."""
        return any(self._running_commands[name] for name in _STORAGE_COMMANDS)

    async def describe(self) -> Installation:
        """Return the installation as the first call has found it. Raises PodmanFailed."""
        if self._installation is None:
            output = await self._call("info", f"--format={_VERSION_AND_RUNTIME}")
            self._installation = self._choose_runtime(_parse_installation(output))
        return self._installation

    def _choose_runtime(self, found: Installation) -> Installation:
        if self._rules.new_privileges or not security_modules.stacks_profiles(found.runtime):
            return found
        options = (*self._rules.args, *self._rules.run_args)
        if runc := security_modules.find_other_runtime(options, environment()["PATH"]):
            log.info("container_runtime_replaced", default=found.runtime, runtime=runc)
            return replace(found, runtime=runc, run_options=(f"--runtime={runc}",))
        self.problem = security_modules.STACKED_PROFILES
        log.warning("container_runtime_unsuitable", reason=self.problem)
        return found

    async def pull(
        self,
        name: str,
        credentials: Path | None = None,
        *,
        downloads: Path | None = None,
    ) -> str:
        """Pull an image by its full name, and return its id. Raises PodmanFailed.

        Args:
            downloads: The directory for the compressed layers.
        """
        variables = {} if downloads is None else {"TMPDIR": str(downloads)}
        options: list[str] = []
        if credentials is not None:
            options.append(f"--authfile={credentials}")
        timeout_s = self._rules.pull_timeout_ms / 1000
        code, output, errors = await self._run(
            "pull", *options, name, timeout_s=timeout_s, variables=variables
        )
        if code < 0:  # Its last line is about its progress.
            raise PodmanFailed(f"podman pull {name} was killed by signal {-code}")
        if code != 0 and error_messages.is_out_of_space(errors):
            raise StoreFull(f"podman pull {name}: {summarize(errors)}")
        if code != 0:
            raise classify_registry_error("pull", name, errors.strip() or f"exit {code}")
        return summarize(output)

    async def find_pull_directories(self) -> tuple[Path, Path]:
        """Return where a pull unpacks layers, and where it downloads them. Raises PodmanFailed."""
        output = await self._call("info", "--format={{json .Store}}")
        try:
            store = json.loads(output)
            return Path(store["graphRoot"]), Path(store.get("imageCopyTmpDir") or "/var/tmp")
        except (ValueError, TypeError, KeyError) as error:
            raise PodmanFailed(f"podman info returned {output[:80]!r}: {error}") from None

    async def sync_store(self) -> None:
        """Wait until the files of all images are on disk. Raises PodmanFailed."""
        store, _downloads = await self.find_pull_directories()
        timeout_s = self._rules.pull_timeout_ms / 1000
        code, _, errors = await _run(["sync", "-f", str(store)], "sync", timeout_s)
        if code != 0:
            raise PodmanFailed(f"the image cannot be written to disk: {summarize(errors)}")

    async def is_intact(self, image_id: str) -> bool:
        """Return whether the files of an image match their checksums. Raises PodmanFailed."""
        timeout_s = self._rules.pull_timeout_ms / 1000
        output = f"--output={os.devnull}"
        code, _, errors = await self._run("save", "--quiet", output, image_id, timeout_s=timeout_s)
        reason = summarize(errors)
        # podman copies each layer to a temporary file. A failure there says nothing of the image.
        if code != 0 and error_messages.is_write_error(errors):
            raise PodmanFailed(f"the image {image_id} cannot be verified: {reason}")
        return code == 0

    async def find_image(self, name: str) -> str | None:
        """Return the id of the local image with exactly this full name. Raises PodmanFailed."""
        code, output, _ = await self._run("image", "inspect", f"--format={_ID_AND_NAMES}", name)
        words = output.split()
        if code == 0 and name in words[1:]:
            return words[0]
        return None

    async def list_names(self, image_id: str) -> list[str]:
        """Return the present and former names of an image, if it exists. Raises PodmanFailed."""
        code, _, _ = await self._run("image", "exists", image_id)
        if code == 1:
            return []
        output = await self._call("image", "inspect", f"--format={_ALL_NAMES}", image_id)
        return output.split()

    async def list_digests(self, image_id: str) -> list[str]:
        """Return the digests of an image's manifests, the main one first. Raises PodmanFailed."""
        output = await self._call("image", "inspect", f"--format={_DIGESTS}", image_id)
        return list(dict.fromkeys(word.rpartition("@")[2] for word in output.split()))

    async def is_index(self, name: str, credentials: Path | None) -> bool:
        """Return whether a name stands for a list of architectures.

        Raises PodmanFailed, OSError.
        """
        with _credential_variables(credentials) as variables:
            code, output, errors = await self._run("manifest", "inspect", name, variables=variables)
        if code != 0:
            if error_messages.is_single_image(errors):
                return False
            raise classify_registry_error("manifest inspect", name, errors)
        try:
            return bool(json.loads(output).get("manifests"))
        except (ValueError, AttributeError) as error:
            raise PodmanFailed(
                f"podman manifest inspect returned {output[:80]!r}: {error}"
            ) from None

    async def list_images(self) -> dict[str, StoredImage]:
        """Return all images of the machine by id. Raises PodmanFailed."""
        output = await self._call("images", "--all", "--format=json")
        try:
            return {image["Id"]: _parse_image(image) for image in json.loads(output)}
        except (ValueError, TypeError, KeyError) as error:
            raise PodmanFailed(f"podman images returned {output[:80]!r}: {error}") from None

    async def remove_image(self, image_id: str) -> None:
        """Remove an image, unless a container has it. Raises PodmanFailed."""
        # podman removes an image with several names only by force, which also kills containers.
        await self._call("untag", image_id)
        await self._call("rmi", "--no-prune", image_id)

    async def find_gateway(self) -> str:
        """Return this machine's address on the default bridge. Raises PodmanFailed."""
        template = "{{range .Subnets}}{{.Gateway}} {{end}}"
        gateways = await self._call("network", "inspect", "--format", template, "podman")
        return gateways.partition(" ")[0]

    async def inspect(self, name: str) -> ContainerState | None:
        """Return the state of a container, or None if it does not exist. Raises PodmanFailed."""
        code, output, errors = await self._run("container", "inspect", name)
        if code != 0:
            exists, _, _ = await self._run("container", "exists", name)
            if exists == 1:
                return None
            raise PodmanFailed(f"podman container inspect: {summarize(errors)}")
        try:
            [container] = json.loads(output)
            return _parse_state(container)
        except (ValueError, TypeError, KeyError) as error:
            raise PodmanFailed(
                f"podman container inspect returned {output[:80]!r}: {error}"
            ) from None

    async def remove(self, name: str) -> None:
        """Kill and remove a container, if it exists. Raises PodmanFailed."""
        await self._call("rm", "--force", "--time=0", "--ignore", "--volumes", name)

    async def delete_in_runtime(self, container_id: str) -> None:
        """Kill and delete a container that podman no longer knows, if it exists.

        Raises PodmanFailed.
        """
        runtime = (await self.describe()).runtime
        command = [runtime, "delete", "--force", container_id]
        code, _, errors = await _run(command, f"{runtime} delete", COMMAND_TIMEOUT_S)
        if code != 0:
            raise PodmanFailed(f"{runtime} delete: {summarize(errors) or f'exit {code}'}")

    async def signal(self, name: str, signal_name: str) -> None:
        """Send a signal to a container. Raises PodmanFailed."""
        await self._call("kill", f"--signal={signal_name}", name)

    async def pause(self, name: str, *, paused: bool) -> None:
        """Pause or resume a container. Raises PodmanFailed."""
        verb = "pause" if paused else "unpause"
        await self._call(verb, name)

    async def containers_of(self, owner: str) -> dict[str, str]:
        """Return the launch labels of the owner's containers, by name. Raises PodmanFailed."""
        output = await self._call(
            "ps", "--all", f"--filter=label={LABEL_OWNER}={owner}", "--format=json"
        )
        try:
            listed: list[Any] = json.loads(output or "[]") or []
            return {c["Names"][0]: c["Labels"].get(LABEL_LAUNCH, "") for c in listed}
        except (ValueError, TypeError, KeyError, IndexError, AttributeError) as error:
            raise PodmanFailed(f"podman ps returned {output[:80]!r}: {error}") from None

    async def _call(self, *args: str, timeout_s: float = COMMAND_TIMEOUT_S) -> str:
        code, output, errors = await self._run(*args, timeout_s=timeout_s)
        if code != 0:
            raise PodmanFailed(
                f"podman {_command_name(args)}: {summarize(errors) or f'exit {code}'}"
            )
        return output

    async def _run(
        self,
        *args: str,
        timeout_s: float = COMMAND_TIMEOUT_S,
        variables: dict[str, str] | None = None,
    ) -> tuple[int, str, str]:
        command = [self.program(), *self._rules.args, *args]
        if args[0] == "pull":  # Without the agent, nothing would limit its disk and memory.
            command = [sys.executable, "-I", "-S", "-c", _DIE_WITH_PARENT, *command]
        self._running_commands[args[0]] += 1
        try:
            return await _run(
                command,
                f"podman {_command_name(args)}",
                timeout_s,
                variables,
                limits_memory=args[0] in _IMAGE_COMMANDS,
            )
        finally:
            self._running_commands[args[0]] -= 1


async def _run(
    command: list[str],
    name: str,
    timeout_s: float,
    variables: dict[str, str] | None = None,
    *,
    limits_memory: bool = False,
) -> tuple[int, str, str]:
    """Run a command, and return its exit code, stdout and stderr. Raises PodmanFailed.

    Args:
        name: The name of the command in error messages.
        variables: Additions to its environment.
        limits_memory: Kill it if its processes together exceed `MEMORY_MIB_MAX`.
    """
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=environment() | (variables or {}),
            start_new_session=True,
        )
    except OSError as error:
        raise PodmanFailed(f"{command[0]} cannot be run: {error.strerror}") from None
    watchdog = asyncio.create_task(_watch(process.pid)) if limits_memory else None
    try:
        async with asyncio.timeout(timeout_s):
            output, errors = await asyncio.gather(
                _read_tail(process.stdout, OUTPUT_BYTES_MAX + 1),
                _read_tail(process.stderr, ERROR_BYTES_MAX),
            )
            await process.wait()
        if watchdog is not None and watchdog.done():
            watchdog.result()
            raise PodmanFailed(
                f"{name} exceeds the limit of {MEMORY_MIB_MAX} MiB of memory; use a smaller image"
            )
    except TimeoutError:
        raise PodmanFailed(f"{name} timed out after {timeout_s:g} s") from None
    finally:
        if watchdog is not None:
            watchdog.cancel()
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, 9)
            await process.wait()
    if len(output) > OUTPUT_BYTES_MAX:
        raise PodmanFailed(f"the output of {name} exceeds the limit of {OUTPUT_BYTES_MAX} bytes")
    assert process.returncode is not None
    return (
        process.returncode,
        output.decode("utf-8", "replace"),
        errors.decode("utf-8", "replace"),
    )


async def _watch(group: int) -> None:
    """Measure a process group until it exceeds `MEMORY_MIB_MAX`, and kill it."""
    used_bytes = 0
    while used_bytes <= MEMORY_MIB_MAX * MIB:
        await asyncio.sleep(_MEMORY_POLL_S)
        used_bytes = await asyncio.to_thread(_measure_group, group)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, 9)


def _measure_group(group: int) -> int:
    """Return the resident bytes of podman and its children, which unpack layers."""
    pages = 0
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with contextlib.suppress(OSError):  # It has exited.
            if os.getpgid(pid) == group and (stat := proc_stat.stat_of(pid)):
                pages += int(stat[proc_stat.RESIDENT_PAGES])
    return pages * os.sysconf("SC_PAGE_SIZE")


async def _read_tail(stream: asyncio.StreamReader | None, bytes_max: int) -> bytearray:
    """Return the last bytes of a pipe when it is closed."""
    tail = bytearray()
    assert stream is not None
    while chunk := await stream.read(_CHUNK_BYTES):
        tail += chunk
        del tail[:-bytes_max]
    return tail


def environment() -> dict[str, str]:
    """Return the environment of podman itself, without the variables of tasks."""
    inherited = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    path = os.environ.get("PATH", PATH)
    # Podman would write its warning into the stderr of each task.
    quiet = {"PODMAN_IGNORE_CGROUPSV1_WARNING": "1"}
    return {"PATH": path, "HOME": os.environ.get("HOME") or "/root", **quiet, **inherited}


@contextlib.contextmanager
def _credential_variables(credentials: Path | None) -> Iterator[dict[str, str]]:
    """Yield the variables that give `podman manifest inspect` the credentials of a pull.

    In podman 4.3, it knows neither --authfile nor REGISTRY_AUTH_FILE, but reads Docker's settings.
    """
    auth_file = credentials or os.environ.get("REGISTRY_AUTH_FILE")
    if not auth_file:
        yield {}
        return
    with TemporaryDirectory(prefix="trimast-auth-") as directory:
        Path(directory, "config.json").symlink_to(Path(auth_file).absolute())
        yield {"REGISTRY_AUTH_FILE": str(auth_file), "DOCKER_CONFIG": directory}


def _parse_installation(output: str) -> Installation:
    version, _, runtime = output.strip().partition(" ")
    try:
        major, minor = map(int, version.split(".")[:2])
    except ValueError as error:
        raise PodmanFailed(f"podman info returned {output[:80]!r}: {error}") from None
    return Installation((major, minor), runtime)


def _parse_image(image: Any) -> StoredImage:
    return StoredImage(
        tuple(image.get("Names") or ()),
        is_used=bool(image["Containers"]),
        size_bytes=int(image.get("Size") or 0),
    )


def _parse_writable(container: Any) -> Iterator[Path]:
    layers = container.get("GraphDriver", {}).get("Data") or {}
    if "UpperDir" in layers:
        yield Path(layers["UpperDir"])
    for mount in container.get("Mounts") or ():
        if mount["Type"] == "volume" and len(mount["Name"]) == _ANONYMOUS_NAME_CHARS:
            yield Path(mount["Source"])


_UNSET_TIME: Final = "0001-"


def _parse_outcome(state: Any) -> ContainerOutcome:
    # The status does not tell: a reboot resets that of a stopped container to "created".
    has_exited = not str(state["FinishedAt"]).startswith(_UNSET_TIME)
    # podman records -1 if the container was killed together with its monitor.
    exit_code = int(state["ExitCode"])
    return ContainerOutcome(
        has_run=not str(state["StartedAt"]).startswith(_UNSET_TIME),
        exit_code=exit_code if has_exited and exit_code >= 0 else None,
        is_oom=bool(state.get("OOMKilled", False)),
    )


def _parse_state(container: Any) -> ContainerState:
    return ContainerState(
        outcome=_parse_outcome(container["State"]),
        finished_s=datetime.fromisoformat(container["State"]["FinishedAt"]).timestamp(),
        address=container["NetworkSettings"].get("IPAddress") or "",
        writable=tuple(_parse_writable(container)),
        gateway=container["NetworkSettings"].get("Gateway") or "",
        image_name=container.get("ImageName", ""),
        image_id=container.get("Image", ""),
    )


def _command_name(args: tuple[str, ...]) -> str:
    return " ".join(word for word in args if not word.startswith("-"))


def classify_registry_error(command: str, name: str, errors: str) -> PodmanFailed:
    """Return the error of a command that has asked the registry of an image, from its stderr."""
    message = f"podman {command} {name}: {summarize(errors)}"
    # For a local image that is missing, podman tries a registry on localhost.
    if not is_local(name) and error_messages.is_registry_unavailable(errors):
        return RegistryUnavailable(message)
    return PodmanFailed(message)
