"""Builds the command line of `podman run`, and refuses what the settings do not allow."""

import os
import resource
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.codecs.json_codec import encode
from agent.edge.containerizer.client_uids import IMAGE_UIDS
from agent.edge.containerizer.command_line import CannotStart, User, user_of
from agent.edge.containerizer.gpu_devices import gpu_devices, gpus_inside
from agent.edge.containerizer.podman_rules import PodmanRules
from agent.effects import StartProcess
from agent.launcher.cgroups.contract import PERIOD_US, Bounds
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Rlimit, Volume
from trimast.model.ids import LaunchId
from trimast.model.resource_kind import volumes_in

SANDBOX: Final = "/mnt/mesos/sandbox"
"""The path of the sandbox inside a container, as in Mesos."""
LABEL_OWNER: Final = "trimast.work_dir"
LABEL_LAUNCH: Final = "trimast.launch"
USUAL_MAX: Final = 32_768
LINE_BYTES_MAX: Final = 60_000
"""podman rejects environment files with lines of 64 KiB."""
_OWN_LIMITS: Final = (("NOFILE", resource.RLIMIT_NOFILE), ("NPROC", resource.RLIMIT_NPROC))


@dataclass(frozen=True, slots=True)
class ContainerPlace:
    """The names, files and cgroup of a container.

    Attributes:
        owner: a digest of the agent's work directory.
        id_file: podman writes the id of the container there when it creates it.
        monitor_file: podman writes the pid of the container's monitor there.
        pid_file: podman writes the pid of the container there once it runs.
        env_file: podman reads the environment from it, so that it is on no command line.
        group: path of its cgroup below each mount, like "/trimast/…"; "" to let podman choose.
        is_split: its cgroup is below the one that podman is started in.
    """

    name: str
    launch: LaunchId
    owner: str
    id_file: str
    monitor_file: str
    pid_file: str
    env_file: str
    group: str = ""
    is_split: bool = False


def run_arguments(
    order: StartProcess,
    place: ContainerPlace,
    *,
    sandbox: Path,
    shared: Path | None,
    bounds: Bounds,
    rules: PodmanRules,
    new_privileges: bool,
) -> list[str]:
    """The arguments after the program's name.

    Args:
        shared: the directory of the task's group, mounted at the same path in the container.

    Raises CannotStart, OSError.
    """
    container = order.task.container
    assert container is not None
    assert container.image is not None
    image = container.image
    return [
        *_global(place, rules),
        "run",
        f"--name={place.name}",
        f"--label={LABEL_OWNER}={place.owner}",
        f"--label={LABEL_LAUNCH}={encode(place.launch).decode()}",
        f"--label=trimast.agent={order.agent_id}",
        f"--cidfile={place.id_file}",
        f"--conmon-pidfile={place.monitor_file}",
        f"--pidfile={place.pid_file}",
        "--pull=never",  # `Podman.provide` has pulled it.
        "--log-driver=none",
        "--http-proxy=false",
        f"--network={image.network}",
        *(
            f"--publish={each.host_port}:{each.container_port}/{each.protocol}"
            for each in container.port_mappings
        ),
        *_cgroup(place),
        *_limits(bounds),
        *_restrictions(container, new_privileges=new_privileges),
        *_capabilities(container, user_of(order)),
        *_user(order, rules),
        *_mounts(order, image, sandbox, shared, rules),
        *(f"--device={_allowed_device(device, rules)}" for device in image.devices),
        *(f"--device={device}" for device in gpu_devices(order.gpus)),
        *(_allowed_parameter(*each, rules) for each in image.parameters),
        f"--env-file={place.env_file}",
        *(
            f"--env={name}={value}"
            for name, value in _environment(order)
            if not _is_line(name, value)
        ),
        f"--workdir={SANDBOX}",
        *(["--tty", "--interactive"] if container.terminal is not None else []),
        *rules.run_args,
        *_program(order.task.command, image),
    ]


def _global(place: ContainerPlace, rules: PodmanRules) -> list[str]:
    # With the systemd cgroup manager, podman cannot use the cgroups of the agent.
    manager = ["--cgroup-manager=cgroupfs"] if place.group or place.is_split else []
    return [*rules.args, *manager]


def _cgroup(place: ContainerPlace) -> list[str]:
    if place.is_split:
        return ["--cgroups=split"]
    return [f"--cgroup-parent={place.group}"] if place.group else []


def _limits(bounds: Bounds) -> Iterator[str]:
    yield f"--cpu-shares={bounds.cpu_shares}"
    if bounds.cpu_quota_us is not None:
        yield f"--cpu-period={PERIOD_US}"
        yield f"--cpu-quota={bounds.cpu_quota_us}"
    if bounds.mem_bytes is not None:
        yield f"--memory={bounds.mem_bytes}b"
        # The limit of memory and swap together. By default podman allows as much swap as memory.
        yield f"--memory-swap={bounds.mem_bytes}b"
    if bounds.mem_soft_bytes is not None and bounds.mem_soft_bytes != bounds.mem_bytes:
        yield f"--memory-reservation={bounds.mem_soft_bytes}b"
    yield f"--pids-limit={-1 if bounds.pids_max is None else bounds.pids_max}"


def _restrictions(container: ContainerInfo, *, new_privileges: bool) -> Iterator[str]:
    if not new_privileges:
        yield "--security-opt=no-new-privileges"
    named = {rlimit.name for rlimit in container.rlimits}
    yield from (f"--ulimit={_ulimit(rlimit)}" for rlimit in container.rlimits)
    # By default podman sets limits that the machine may not allow.
    for name, number in _OWN_LIMITS:
        if name not in named:
            soft, hard = (_at_most(bound) for bound in resource.getrlimit(number))
            yield f"--ulimit={name.lower()}={soft}:{hard}"


def _capabilities(container: ContainerInfo, user: User | None) -> Iterator[str]:
    """Only for root, because podman would give them to other users as well."""
    if container.capabilities is None:
        return
    yield "--cap-drop=all"
    if user is None or user.uid == 0:
        yield from (f"--cap-add={name}" for name in container.capabilities)


def _at_most(bound: int) -> int:
    """podman limits itself to this, and cannot give a container more."""
    return USUAL_MAX if bound == resource.RLIM_INFINITY else min(bound, USUAL_MAX)


def _ulimit(rlimit: Rlimit) -> str:
    if rlimit.name == "LOCKS":
        raise CannotStart("Linux no longer has an rlimit LOCKS")
    soft, hard = (-1 if bound is None else bound for bound in (rlimit.soft, rlimit.hard))
    return f"{rlimit.name.lower()}={soft}:{hard}"


def _user(order: StartProcess, rules: PodmanRules) -> list[str]:
    """The image chooses the user, unless the task or the agent's settings name one."""
    user: User | None = user_of(order)
    if user is not None and user.uid in rules.image_uids:
        return [f"--{kind}map=0:{user.uid}:{IMAGE_UIDS}" for kind in ("uid", "gid")]
    if user is not None:
        return [f"--user={user.uid}:{user.gid}"]
    if order.task.command.user:
        return [f"--user={os.geteuid()}:{os.getegid()}"]
    return []


def _persistent_volumes(order: StartProcess, sandbox: Path) -> Iterator[Path]:
    """Mounted at their own paths, so that the links in the sandbox work in the container."""
    for _, volume in volumes_in(order.task.resources):
        yield Path(os.readlink(sandbox / volume.container_path))


def _mounts(
    order: StartProcess,
    image: ImageInfo,
    sandbox: Path,
    shared: Path | None,
    rules: PodmanRules,
) -> Iterator[str]:
    yield _mount(str(sandbox), SANDBOX)
    same_path = [shared] if shared is not None else []
    for place in (*same_path, *_persistent_volumes(order, sandbox)):
        yield _mount(str(place), str(place))
    for volume in image.volumes:
        source = _source_of(volume, sandbox, rules)
        target = os.path.join(SANDBOX, volume.container_path)
        yield _mount(source, target, read_only=volume.read_only)


def _mount(source: str, target: str, *, read_only: bool = False) -> str:
    for path in (source, target):
        if set(path) & set(",:\"'") or not path.isprintable():
            raise CannotStart(f"podman cannot mount the path {path!r}")
    return f"--mount=type=bind,src={source},dst={target}{',ro' if read_only else ''}"


def _source_of(volume: Volume, sandbox: Path, rules: PodmanRules) -> str:
    if not volume.host_path.startswith("/"):
        place = sandbox / volume.host_path
        # podman would follow a link, and earlier tasks can have made some in a persistent volume.
        if os.path.realpath(place) != os.path.normpath(sandbox.resolve() / volume.host_path):
            raise CannotStart(f"its volume {volume.host_path} leads out of the sandbox by a link")
        place.mkdir(parents=True, exist_ok=True)
        _adopt_owner(place, sandbox)
        return str(place)
    # Compared after links are resolved: otherwise a link could lead out of the allowed directories.
    source = Path(os.path.realpath(volume.host_path))
    roots = [Path(os.path.realpath(root)) for root in rules.volume_roots]
    if not any(source.is_relative_to(root) for root in roots):
        allowed = ", ".join(rules.volume_roots) or "none"
        raise CannotStart(
            f"its volume {volume.host_path} is not below an allowed directory ({allowed});"
            " see the agent's --volume-host-roots"
        )
    if not source.exists():
        raise CannotStart(f"its volume {volume.host_path} does not exist on this machine")
    return str(source)


def _adopt_owner(place: Path, sandbox: Path) -> None:
    """Give the owner of the sandbox all new directories down to `place`."""
    owner = sandbox.stat()
    while place != sandbox:
        os.chown(place, owner.st_uid, owner.st_gid, follow_symlinks=False)
        place = place.parent


def _allowed_device(device: str, rules: PodmanRules) -> str:
    if device not in rules.devices:
        allowed = ", ".join(rules.devices) or "none"
        raise CannotStart(
            f"device {device} is not allowed on this agent, only {allowed}; see --podman-devices"
        )
    return device


def _allowed_parameter(key: str, value: str, rules: PodmanRules) -> str:
    name = value.partition(":")[0] if key == "volume" else value
    # Marathon adds this label to every task. Nothing here reads it.
    is_harmless = key == "label" and value.startswith("MESOS_TASK_ID=")
    if not is_harmless and not {key, f"{key}={name}"} & set(rules.parameters):
        allowed = ", ".join(rules.parameters) or "none"
        raise CannotStart(
            f"parameter {key}={name} of docker is not allowed on this agent, only {allowed};"
            " see --podman-parameters"
        )
    return f"--{key}={value}"


def env_file_of(order: StartProcess) -> str:
    """The text of the environment file."""
    return "".join(
        f"{name}={value}\n" for name, value in _environment(order) if _is_line(name, value)
    )


def _is_line(name: str, value: str) -> bool:
    """Whether the environment file can hold it. The file has no quotes, and # starts a comment.

    All others, like values with several lines, go on the command line.
    """
    is_name = name[:1] not in {"", "#"} and not name[0].isspace()
    one_line = "\n" not in name + value and not value.endswith("\r")
    return is_name and one_line and len((name + value).encode("utf-8", "replace")) < LINE_BYTES_MAX


def _environment(order: StartProcess) -> Iterable[tuple[str, str]]:
    """In addition to that of the image. Variables of the task take precedence."""
    variables = {
        "MESOS_SANDBOX": SANDBOX,
        "MESOS_DIRECTORY": SANDBOX,
        "MESOS_AGENT_ID": order.agent_id,
        "MESOS_SLAVE_ID": order.agent_id,
        "MESOS_FRAMEWORK_ID": order.key.framework_id,
        "MESOS_EXECUTOR_ID": order.key.task_id,
        "MESOS_TASK_ID": order.key.task_id,
        "TRIMAST_TASK_ID": order.key.task_id,
        "TRIMAST_FENCE": str(order.fence),
        **dict(order.task.command.environment),
        **gpus_inside(order.gpus),
    }
    return variables.items()


def _program(command: CommandInfo, image: ImageInfo) -> list[str]:
    """The entry point, the image, and the arguments; see `ImageInfo.is_docker`."""
    if command.shell:
        return ["--entrypoint=/bin/sh", image.name, "-c", command.value]
    if image.is_docker or not command.value:
        value = [command.value] if command.value else []
        return [image.name, *value, *command.arguments]
    return [f"--entrypoint={command.value}", image.name, *command.arguments[1:]]
