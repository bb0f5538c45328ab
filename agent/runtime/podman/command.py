"""Builds the command line of `podman run`, and refuses what the settings do not allow."""

import os
import resource
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from msgspec import Struct

from trimast.agent.core.effects import StartProcess
from trimast.agent.core.users import IMAGE_UIDS
from trimast.agent.environments.caches import CACHE_VARIABLE
from trimast.agent.launcher.cgroups.interface import PERIOD_US, Bounds
from trimast.agent.launcher.json_codec import encode
from trimast.agent.runtime.command_line import (
    CannotStart,
    User,
    checkpoint_variables,
    compile_cache_variables,
    user_of,
)
from trimast.agent.runtime.gpu_devices import gpu_devices, machine_gpus
from trimast.agent.runtime.podman.mounts import ContainerVolumes, VolumeSource, is_empty
from trimast.agent.runtime.podman.security_modules import label_option
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.agent.sandbox.volumes import DATA
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, Rlimit, Volume
from trimast.model.ids import LaunchId
from trimast.model.jobs.sandbox_paths import STDIN_FILE
from trimast.model.resource_kind import volumes_in

SANDBOX: Final = "/mnt/mesos/sandbox"
"""The path of the sandbox inside a container, as in Mesos."""
USER_CACHE: Final = "/var/cache/trimast"
"""The path of the user's cache inside a container whose XDG_CACHE_HOME names it."""
IMAGE_ID: Final = "\0image"
"""Stands for the id of the image until that is pulled. No program starts with this argument."""
LABEL_OWNER: Final = "trimast.work_dir"
LABEL_LAUNCH: Final = "trimast.launch"
PODMAN_RLIMIT_MAX: Final = 32_768
LINE_BYTES_MAX: Final = 60_000
"""podman rejects environment files with lines of 64 KiB."""
_OWN_LIMITS: Final = (("NOFILE", resource.RLIMIT_NOFILE), ("NPROC", resource.RLIMIT_NPROC))


class ContainerLayout(Struct, frozen=True):
    """The names, files and cgroup of a container.

    Attributes:
        owner: A digest of the agent's work directory.
        id_file: Where podman writes the container's id when it creates the container.
        monitor_file: Where podman writes the pid of the container's monitor.
        pid_file: Where podman writes the container's pid once it runs.
        env_file: Where podman reads the environment, which keeps it off the command line.
        group: The cgroup's path below each mount, like "/trimast/…"; "" to let podman choose.
        is_split: The container's cgroup is below the one that podman is started in.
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
    layout: ContainerLayout,
    *,
    sandbox: Path,
    shared: Path | None,
    volumes: ContainerVolumes,
    bounds: Bounds,
    rules: PodmanRules,
    new_privileges: bool,
    options: Iterable[str] = (),
    rss_bytes: int = 0,
    oom_score_adj: int = 0,
) -> list[str]:
    """Return the arguments of `podman run`, without the program's name.

    Args:
        shared: The task group's directory, mounted at the same path in the container.
        options: The options that deliver the task's secrets.
        rss_bytes, oom_score_adj: See `StartTask`.

    Raises CannotStart, OSError.
    """
    container = order.task.container
    assert container is not None
    assert container.image is not None
    image = container.image
    workdir = SANDBOX if order.options.workdir is None else order.options.workdir
    return [
        *_global_options(layout, rules),
        "run",
        f"--name={layout.name}",
        f"--label={LABEL_OWNER}={layout.owner}",
        f"--label={LABEL_LAUNCH}={encode(layout.launch).decode()}",
        f"--label=trimast.agent={order.agent_id}",
        f"--cidfile={layout.id_file}",
        f"--conmon-pidfile={layout.monitor_file}",
        f"--pidfile={layout.pid_file}",
        "--pull=never",  # `Images.provide` has pulled it.
        "--log-driver=none",
        "--http-proxy=false",
        f"--network={image.network}",
        *(
            f"--publish={port.host_port}:{port.container_port}/{port.protocol}"
            for port in container.port_mappings
        ),
        *_low_ports(image),
        *_cgroup(layout),
        *_limits(bounds),
        *_shared_memory(bounds, image, rules),
        *_memory_options(rss_bytes, oom_score_adj),
        *_restrictions(container, new_privileges=new_privileges),
        *_capabilities(container, user_of(order)),
        *_user(order, rules),
        *_mounts(order, image, sandbox, shared, volumes),
        *(f"--device={_allowed_device(device, rules)}" for device in image.devices),
        *_gpus(order, rules),
        *(_allowed_parameter(key, value, rules) for key, value in image.parameters),
        f"--env-file={layout.env_file}",
        *(
            f"--env={name}={value}"
            for name, value in _environment(order)
            if not fits_env_file(name, value)
        ),
        *([f"--workdir={os.path.join(SANDBOX, workdir)}"] if workdir else []),
        *(["--tty", "--interactive"] if container.terminal is not None else []),
        *(["--interactive"] if order.options.has_stdin or order.has_uri(STDIN_FILE) else []),
        "--detach-keys=",  # Otherwise, Ctrl-P Ctrl-Q in the input would make `podman run` exit.
        *rules.run_args,
        "--rm=false",  # The agent has to inspect the container, whatever the options above say.
        *options,
        *_program(order.task.command, image),
    ]


def _global_options(layout: ContainerLayout, rules: PodmanRules) -> list[str]:
    # With the systemd cgroup manager, podman cannot use the cgroups of the agent.
    if layout.group or layout.is_split:
        return [*rules.args, "--cgroup-manager=cgroupfs"]
    return list(rules.args)


def _low_ports(image: ImageInfo) -> Iterator[str]:
    """Let any user listen on port 80 of the container's own address, as Docker does."""
    if image.network is Network.BRIDGE:
        yield "--sysctl=net.ipv4.ip_unprivileged_port_start=0"


def _cgroup(layout: ContainerLayout) -> list[str]:
    if layout.is_split:
        return ["--cgroups=split"]
    if layout.group:
        return [f"--cgroup-parent={layout.group}"]
    return []


def _memory_options(rss_bytes: int, oom_score_adj: int) -> Iterator[str]:
    if rss_bytes:
        yield f"--ulimit=rss={rss_bytes}:{rss_bytes}"
    if oom_score_adj:
        yield f"--oom-score-adj={oom_score_adj}"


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
    if bounds.pids_max is None:
        yield "--pids-limit=-1"
    else:
        yield f"--pids-limit={bounds.pids_max}"


def _shared_memory(bounds: Bounds, image: ImageInfo, rules: PodmanRules) -> Iterator[str]:
    """Size /dev/shm by the task's memory, to which its files are charged, and not at 64 MB."""
    options = [argument.partition("=")[0] for argument in rules.run_args]
    options += [f"--{key}" for key, _ in image.parameters]
    if "--ipc" in options or "--shm-size" in options:
        return  # podman refuses a size for the /dev/shm of the machine.
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    yield f"--shm-size={bounds.mem_bytes or machine_bytes}b"


def _gpus(order: StartProcess, rules: PodmanRules) -> Iterator[str]:
    if not order.gpus:
        return
    has_driver = any("nvidia" in argument for argument in (*rules.args, *rules.run_args))
    yield from (f"--device={device}" for device in gpu_devices(order.gpus, has_driver=has_driver))
    groups = machine_gpus().list_groups(order.gpus)
    user = user_of(order)
    if groups and user is not None and user.uid in rules.image_uids:
        raise CannotStart(
            f"only the group {groups[0]} can open its GPUs, and an image under --image-uids has no"
            " group of the machine; give their files in /dev the mode 0666 with a rule for udev"
        )
    yield from (f"--group-add={group}" for group in groups)


def _restrictions(container: ContainerInfo, *, new_privileges: bool) -> Iterator[str]:
    if not new_privileges:
        yield "--security-opt=no-new-privileges"
    named = {rlimit.name for rlimit in container.rlimits}
    yield from (f"--ulimit={_ulimit(rlimit)}" for rlimit in container.rlimits)
    # By default podman sets limits that the machine may not allow.
    for name, number in _OWN_LIMITS:
        if name not in named:
            soft, hard = (_cap_rlimit(bound) for bound in resource.getrlimit(number))
            yield f"--ulimit={name.lower()}={soft}:{hard}"


def _capabilities(container: ContainerInfo, user: User | None) -> Iterator[str]:
    """Yield the capability options. Only root gets any: podman would grant them to any user."""
    if container.capabilities is None:
        return
    yield "--cap-drop=all"
    if user is None or user.uid == 0:
        yield from (f"--cap-add={name}" for name in container.capabilities)


def _cap_rlimit(bound: int) -> int:
    """Cap an rlimit at podman's own limit, since it cannot give a container more."""
    if bound == resource.RLIM_INFINITY:
        return PODMAN_RLIMIT_MAX
    return min(bound, PODMAN_RLIMIT_MAX)


def _ulimit(rlimit: Rlimit) -> str:
    if rlimit.name == "LOCKS":
        raise CannotStart("Linux no longer has an rlimit LOCKS")
    soft = -1 if rlimit.soft is None else rlimit.soft
    hard = -1 if rlimit.hard is None else rlimit.hard
    return f"{rlimit.name.lower()}={soft}:{hard}"


def _user(order: StartProcess, rules: PodmanRules) -> list[str]:
    """Return the user options. The image chooses, unless the task or the agent names a user."""
    user: User | None = user_of(order)
    if user is not None and user.uid in rules.image_uids:
        return [f"--{kind}map=0:{user.uid}:{IMAGE_UIDS}" for kind in ("uid", "gid")]
    if user is not None:
        return [f"--user={user.uid}:{user.gid}"]
    if order.task.command.user:
        return [f"--user={os.geteuid()}:{os.getegid()}"]
    return []


def _persistent_volumes(order: StartProcess, sandbox: Path) -> Iterator[Path]:
    """Yield the persistent volumes, which are mounted at their host paths so that symlinks work."""
    for _, volume in volumes_in(order.task.resources):
        yield Path(os.readlink(sandbox / volume.container_path))


def _mounts(
    order: StartProcess,
    image: ImageInfo,
    sandbox: Path,
    shared: Path | None,
    volumes: ContainerVolumes,
) -> Iterator[str]:
    yield mount_option(str(sandbox), SANDBOX)
    same_path = [shared] if shared is not None else []
    for directory in (*same_path, *_persistent_volumes(order, sandbox)):
        yield mount_option(str(directory), str(directory))
    for index, volume in enumerate(image.volumes):
        source = str(volumes.path_of(index))
        target = os.path.join(SANDBOX, volume.container_path)
        is_own = volumes.sources[index].is_in_sandbox
        yield mount_option(source, target, read_only=volume.read_only, is_own=is_own)
    for index, mount in enumerate(order.options.mounts, len(image.volumes)):
        option = mount_option(str(volumes.path_of(index)), os.path.join(SANDBOX, mount.path))
        # podman then gives the volume to the container's user, whom only the image knows. With
        # files in it, that would undo what an image that starts as root has chosen.
        if is_empty(volumes.sources[index]):
            option += ",U=true"
        yield option


def mount_option(source: str, target: str, *, read_only: bool = False, is_own: bool = True) -> str:
    """Return the option for a bind mount. Raises CannotStart.

    Args:
        is_own: The source belongs to the agent, which may therefore label it for SELinux.
    """
    for path in (source, target):
        if set(path) & set(",:\"'") or not path.isprintable():
            raise CannotStart(f"podman cannot mount the path {path!r}")
    option = f"--mount=type=bind,src={source},dst={target}"
    if read_only:
        option += ",ro"
    if is_own:
        option += label_option()
    return option


def locate_volumes(
    order: StartProcess, container: str, sandbox: Path, rules: PodmanRules
) -> ContainerVolumes:
    """Return a task's volumes, the named ones last. Raises CannotStart, OSError."""
    assert order.task.container is not None
    assert order.task.container.image is not None
    user = user_of(order)
    sources: list[VolumeSource] = []
    for volume in order.task.container.image.volumes:
        if volume.host_path.startswith("/"):
            sources.append(_locate_on_host(volume, rules))
        else:
            sources.append(VolumeSource(str(sandbox), volume.host_path, is_in_sandbox=True))
    sources += [VolumeSource(directory, DATA) for directory in order.volume_directories]
    if user is None:
        return ContainerVolumes(container, tuple(sources))
    return ContainerVolumes(
        container,
        tuple(sources),
        user=(user.uid, user.gid, user.groups),
        has_user_namespace=user.uid in rules.image_uids,
    )


def _locate_on_host(volume: Volume, rules: PodmanRules) -> VolumeSource:
    """Resolve the links in a path. `pin_volumes` refuses any link that appears afterwards."""
    source = Path(os.path.realpath(volume.host_path))
    roots = [Path(os.path.realpath(root)) for root in rules.volume_roots]
    # The outermost root is chosen, because a user may be able to replace a root inside another.
    root = min(filter(source.is_relative_to, roots), default=None)
    if root is None:
        allowed = ", ".join(rules.volume_roots) or "none"
        raise CannotStart(
            f"its volume {volume.host_path} is not below an allowed directory ({allowed});"
            " see the agent's --volume-host-roots"
        )
    if not source.exists():
        raise CannotStart(f"its volume {volume.host_path} does not exist on this machine")
    return VolumeSource(str(root), str(source.relative_to(root)))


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
            f"Docker parameter {key}={name} is not allowed on this agent, only {allowed}; "
            "see --podman-parameters"
        )
    return f"--{key}={value}"


def env_file_of(order: StartProcess) -> str:
    """Return the contents of the environment file."""
    return "".join(
        f"{name}={value}\n" for name, value in _environment(order) if fits_env_file(name, value)
    )


def fits_env_file(name: str, value: str) -> bool:
    """Return whether the environment file, which has no quoting, can hold a variable.

    In the file, # starts a comment. Other values, such as those with several lines, travel like
    secrets. Only if a shell cannot set their names, they go on the command line.
    """
    is_name = name[:1] not in {"", "#"} and not name[0].isspace()
    one_line = "\n" not in name + value and not value.endswith("\r")
    return is_name and one_line and len((name + value).encode("utf-8", "replace")) < LINE_BYTES_MAX


def _environment(order: StartProcess) -> Iterable[tuple[str, str]]:
    """Return the variables to add to the image's. The task's variables take precedence."""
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
        **checkpoint_variables(order, SANDBOX),
        **dict(order.task.command.environment),
    }
    if order.gpus:
        variables |= machine_gpus().visible_variables(order.gpus)
    if variables.get(CACHE_VARIABLE) == USER_CACHE:
        variables = compile_cache_variables(USER_CACHE) | variables
    return variables.items()


def _program(command: CommandInfo, image: ImageInfo) -> list[str]:
    """Return the entry point, the image and the arguments; see `ImageInfo.is_docker`."""
    if command.shell:
        return ["--entrypoint=/bin/sh", IMAGE_ID, "-c", command.value]
    if not command.value:
        return [IMAGE_ID, *command.arguments]
    if image.is_docker:
        return [IMAGE_ID, command.value, *command.arguments]
    return [f"--entrypoint={command.value}", IMAGE_ID, *command.arguments[1:]]
