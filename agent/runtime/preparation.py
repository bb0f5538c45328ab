"""Prepares a task's launch: creates its sandbox and builds the order for the launcher."""

import os
import pwd
import resource
import stat
import threading
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from trimast.agent.core.container_ids import cgroup_name
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.limits import bounds_of
from trimast.agent.core.users import CLIENT
from trimast.agent.environments.caches import CACHE_VARIABLE, UserCaches
from trimast.agent.launcher.bridge import Bridge
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.messages import (
    Lease,
    Loopback,
    Restrictions,
    StartTask,
    Streams,
    WatchTask,
)
from trimast.agent.launcher.namespaces import FIXED_SANDBOX
from trimast.agent.launcher.wire import MESSAGE_BYTES_MAX
from trimast.agent.runtime.accounts import choose_name, format_passwd_entry, write_passwd
from trimast.agent.runtime.command_line import (
    CannotStart,
    User,
    compile_cache_variables,
    environment,
    program_and_arguments,
    runs_as_image_user,
    user_of,
)
from trimast.agent.runtime.context import apply_context
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.job_size import NO_SIZE, JobSize, size_of
from trimast.agent.runtime.nodes import describe_interface, describe_node, wrap_command
from trimast.agent.runtime.podman.command import SANDBOX, USER_CACHE, mount_option
from trimast.agent.runtime.podman.mounts import ContainerVolumes
from trimast.agent.runtime.podman.records import ContainerRecord
from trimast.agent.runtime.range_plan import plan_range
from trimast.agent.runtime.secrets import TaskSecrets, has_secrets
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.runtime.uids import has_account
from trimast.agent.sandbox.contents import TMP, is_in_cache, record_outputs
from trimast.agent.sandbox.log_links import link_logs
from trimast.agent.sandbox.sandboxes import OPEN, PRIVATE, Sandboxes, open_to_container
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.accounts import ACCOUNT_VARIABLE
from trimast.model.container import CAPABILITIES, ContainerInfo, Network, PortMapping, Rlimit
from trimast.model.ids import ExecutorId, ExecutorKey, LaunchId
from trimast.model.jobs.choices import LOOPBACK_VARIABLE
from trimast.model.jobs.gangs import split_peer
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.sandbox_paths import CWD_VARIABLE, PLACEHOLDER_LIST, STDIN_FILE
from trimast.model.resource_kind import volumes_in
from trimast.model.task import has_image
from trimast.model.value import Value
from trimast.process.user_paths import access_as

log = structlog.get_logger()

_START_BYTES_MAX: Final = MESSAGE_BYTES_MAX // 8
"""Limit for a command with its environment. In JSON, each byte may become six."""
_TMP: Final = ("/tmp", "/var/tmp")
RUNTIME_VARIABLE: Final = "XDG_RUNTIME_DIR"


class ContainerSpec(Value):
    """What podman needs before the container of a task can start.

    Attributes:
        always_pull: Pull the image even if the machine has it.
        env_file: The contents of the container's environment file.
        user: The cluster user who owns the task, or "".
        local_image_id: See `ProcessOptions`.
        waits_for_registry: Whether an unavailable registry postpones the start or fails it.
        has_exit_marker: Whether podman needs one; see `exit_marker`.
        global_options: Further options of podman itself.
    """

    image: str
    always_pull: bool
    record: ContainerRecord
    env_file: str
    volumes: ContainerVolumes
    user: str
    local_image_id: str
    waits_for_registry: bool
    has_exit_marker: bool = False
    global_options: tuple[str, ...] = ()


Prepared = tuple[StartTask, ContainerSpec | None]
ForContainer = Callable[[StartProcess, StartTask, Path | None, Bounds, list[str]], Prepared]
Admit = Callable[[StartProcess], None]
"""Raises Unavailable if the launch must wait for room on the disk."""
ForBridge = Callable[[LaunchId, tuple[PortMapping, ...]], Bridge]


def watch_order(
    run: LaunchId, pid: int, start_ticks: int, boot_id: str, directory: str
) -> WatchTask:
    return WatchTask(run, pid, start_ticks, boot_id, directory, cgroup=cgroup_name(run))


class LaunchPreparer:
    """Creates sandboxes and builds start orders. Its methods run in worker threads.

    Args:
        has_cgroups: Returns whether the launcher can give tasks cgroups.
        for_container: Rewrites an order so that the task runs in a container.
        for_bridge: Returns a task's bridge network configuration. Raises CannotStart, OSError.
        terminals: Provides the socket paths of the tasks' terminals.
        can_close_devices: Returns whether the launcher can deny a task access to devices.
        can_mount: Returns whether the launcher can give a task a private /dev/shm.
        can_mount_sandbox: Returns whether the launcher can mount a sandbox at a fixed path.
        local_address: Returns the `HOST:PORT` at which tasks reach this agent without TLS.
        knows_runners: Returns whether the launcher passes stop signals through a runner.
        logs: The directory of `link_logs`, or None for no links.
        for_loopback: Returns the network of a task with these variables, or None for the host's.
        caches: If None, tasks get no cache, and those with an environment fail.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        isolation: IsolationSettings,
        has_cgroups: Callable[[], bool],
        for_container: ForContainer,
        for_bridge: ForBridge,
        terminals: Terminals,
        secrets: TaskSecrets,
        volumes: Volumes | None = None,
        can_close_devices: Callable[[], bool] = lambda: False,
        caches: UserCaches | None = None,
        admit: Admit = lambda _order: None,
        can_mount: Callable[[], bool] = lambda: False,
        can_mount_sandbox: Callable[[], bool] = lambda: False,
        local_address: Callable[[], str] = lambda: "",
        for_loopback: Callable[[dict[str, str]], Loopback | None] = lambda _variables: None,
        logs: Path | None = None,
        knows_runners: Callable[[], bool] = lambda: False,
    ) -> None:
        self._knows_runners = knows_runners
        self._for_loopback = for_loopback
        self._local_address = local_address
        self._logs = logs
        self._can_mount = can_mount
        self._can_mount_sandbox = can_mount_sandbox
        self._admit = admit
        self._caches = caches
        self._can_close_devices = can_close_devices
        self._terminals = terminals
        self._secrets = secrets
        self._for_container = for_container
        self._for_bridge = for_bridge
        self._sandboxes = sandboxes
        root = sandboxes.root.resolve()
        self._is_below_shm = root.is_relative_to("/dev/shm")
        self._is_below_tmp = any(map(root.is_relative_to, _TMP))
        self._isolation = isolation
        self._has_cgroups = has_cgroups
        self._volumes = volumes
        self._share_lock = threading.Lock()
        self._warned: set[str] = set()

    def prepare(self, order: StartProcess) -> Prepared:
        """Create the task's sandbox, and return its start order.

        Raises CannotStart, Unavailable, VolumeMissing, OSError, ValueError.
        """
        self._admit(order)
        job_size = NO_SIZE
        if order.key.framework_id == JOBS:
            default_mib = self._isolation.job_memory_limit_mib
            job_size = size_of(order.task.resources, order.task.limits, default_mib)
            order = replace(order, task=job_size.apply(order.task))
        accounts = self._isolation.accounts
        is_client = order.user.startswith(CLIENT)
        login = accounts.find_login(order.user) if is_client and accounts is not None else ""
        has_allocated_uid = is_client and order.task.command.user in ("", login)
        client = order.user if has_allocated_uid else ""
        image_uids = None
        # The tasks of a group share a directory, so they need the same user.
        if has_image(order.task) and order.group is None and not order.task.command.user:
            image_uids = self._isolation.image_uids
        uids = image_uids or self._isolation.client_uids
        if login and image_uids is None:
            order = replace(order, user=login)
        elif client and uids is not None:
            order = replace(order, user=uids.user(client))
        user = user_of(order)
        if client and user is not None and order.user.isdecimal():
            user = replace(user, name=choose_name(client.removeprefix(CLIENT), user.uid))
        if order.key.framework_id == JOBS and not has_image(order.task):
            _check_cwd(order, user)
        sandbox = self._sandboxes.create(
            order.agent_id, order.key, order.fence, is_range=bool(order.followers)
        )
        for name in ("stdout", "stderr"):
            _create_file(f"{sandbox}/{name}", user)
        if self._logs is not None:
            link_logs(self._logs, order, sandbox)
        image_chooses_user = runs_as_image_user(order) or (
            has_allocated_uid and image_uids is not None
        )
        podman_options: list[str] = []
        if has_secrets(order):
            order, podman_options = self._secrets.deliver(
                order, user, is_for_any_user=image_chooses_user
            )
        if client and user is not None and has_image(order.task) and not image_chooses_user:
            podman_options.append(f"--passwd-entry={format_passwd_entry(user, SANDBOX)}")
            podman_options.extend(
                f"--group-add={group}" for group in user.groups if group != user.gid
            )
        prepared = self._fill_sandbox(order, sandbox, user, job_size, podman_options, client=client)
        # This comes last: from now on, the user can replace anything in the sandbox with a symlink.
        if user is not None:
            os.chown(sandbox, user.uid, user.gid, follow_symlinks=False)
        if image_chooses_user:
            open_to_container(sandbox)
        return prepared

    def _fill_sandbox(
        self,
        order: StartProcess,
        sandbox: Path,
        user: User | None,
        job_size: JobSize,
        podman_options: list[str],
        *,
        client: str,
    ) -> Prepared:
        """Create the files of a sandbox that no user can enter yet, and return the start order.

        Args:
            podman_options: Further options of `podman run`.
            client: A name like `client:ann` if the task runs as its cluster user, or else "".
        """
        container = order.task.container
        if order.results is not None and order.results.outputs:
            cwd = dict(order.task.command.environment).get(CWD_VARIABLE, "")
            record_outputs(sandbox, order.results.outputs, cwd)
        # Libraries store absolute paths in a checkpoint, also those that were given as relative.
        # MPI starts the processes of all nodes in the directory of the first node.
        is_node = bool(order.options.node_agents)
        needs_fixed_path = is_node or (order.checkpoint is not None and not has_image(order.task))
        mounts_sandbox = needs_fixed_path and self._can_mount_sandbox()
        if is_node and not mounts_sandbox:
            raise CannotStart(f"several nodes need an agent that can mount {FIXED_SANDBOX}")
        mount_point = FIXED_SANDBOX if mounts_sandbox else ""
        variables, umask = apply_context(environment(order, sandbox, user, mount_point))
        wants_loopback = bool(variables.pop(LOOPBACK_VARIABLE, ""))
        if home := _find_home(order, user):
            variables["HOME"] = home
        cache = self._acquire_cache(order, sandbox, user)
        if cache is not None and has_image(order.task):
            podman_options = [*podman_options, mount_option(str(cache), USER_CACHE)]
        elif cache is not None:
            variables = compile_cache_variables(str(cache)) | variables
            variables[CACHE_VARIABLE] = str(cache)
        elif order.key.framework_id == JOBS and variables.get(CACHE_VARIABLE) == "":
            # Some programs would take this for the working directory, whose files are results.
            del variables[CACHE_VARIABLE]
        if order.options.peers and not is_node:
            hostfile = _create_file(f"{sandbox}/hostfile", user)
            hosts = (f"{split_peer(peer)[0]}\n" for peer in order.options.peers)
            Path(hostfile).write_text("".join(hosts), encoding="utf-8")
        shared: Path | None = None
        if order.group is not None:
            shared = self._share(order, order.group, sandbox, user)
        order = self._link_volumes(order, sandbox, user)
        program, arguments = program_and_arguments(order.task.command)
        variables = describe_interface(order) | variables
        if is_node:
            variables |= describe_node(order, self._local_address())
            program, arguments = wrap_command(program, arguments)
        paths = (order.options.output, order.options.error, order.options.workdir or "")
        strings = (program, *arguments, *variables, *variables.values(), *paths)
        if len(os.fsencode("".join(strings))) > _START_BYTES_MAX:
            raise CannotStart(
                f"its command and environment have more than {_START_BYTES_MAX} bytes"
            )
        bounds = bounds_of(order.task.resources, order.task.limits, self._isolation.rules)
        if order.options.survives_oom:
            bounds = replace(bounds, survives_oom=True)
        launch = LaunchId(order.key, order.fence)
        start = StartTask(
            launch=launch,
            program=program,
            arguments=tuple(arguments),
            environment=variables,
            directory=str(sandbox),
            stdout=f"{sandbox}/stdout",
            stderr=f"{sandbox}/stderr",
            user=None if user is None else (user.uid, user.gid, user.groups),
            restrictions=self._restrictions(order, user, has_allocated_uid=bool(client)),
            own_shm=not self._isolation.share_dev_shm,
            rss_bytes=job_size.rss_bytes,
            oom_score_adj=job_size.oom_score_adj,
            cwd=mount_point,
            mounts_sandbox=mounts_sandbox,
            umask=None if has_image(order.task) else umask,
            lease=Lease() if order.needs_lease else None,
            stdin=f"{sandbox}/{STDIN_FILE}" if order.has_uri(STDIN_FILE) else "",
            has_placeholders=order.has_uri(PLACEHOLDER_LIST),
        )
        if self._has_cgroups():
            start = replace(start, cgroup=cgroup_name(launch), bounds=bounds)
        if container is not None and container.terminal is not None:
            start = replace(start, terminal=self._terminals.order(launch, container.terminal))
        else:
            start = replace(start, streams=self._streams(launch, order))
        if container is None or container.image is None:
            self._check_sandbox_visible(start)
            if client and user is not None:
                passwd = write_passwd(sandbox, user) if order.user.isdecimal() else ""
                # Below /tmp, the mount would hide the sandbox from its task.
                own_tmp = "" if self._is_below_tmp else _make_tmp(sandbox, user)
                start = replace(start, own_tmp=own_tmp, passwd=passwd)
            if order.key.framework_id == JOBS and RUNTIME_VARIABLE not in variables:
                # HOME is too long for the path of a Unix socket.
                has_own_tmp = bool(start.own_tmp) and self._can_mount()
                if directory := "/tmp" if has_own_tmp else _make_runtime_directory(user):
                    start = replace(start, environment=variables | {RUNTIME_VARIABLE: directory})
            if container is not None and container.network is Network.BRIDGE:
                start = replace(start, bridge=self._for_bridge(launch, container.port_mappings))
            elif wants_loopback and self._can_mount():
                start = replace(start, loopback=self._for_loopback(variables))
            if order.followers:
                start = plan_range(
                    order, start, can_mount=self._can_mount(), can_run=self._knows_runners()
                )
            return self._with_gpus(order, start), None
        return self._for_container(order, start, shared, bounds, podman_options)

    def _check_sandbox_visible(self, start: StartTask) -> None:
        """Raise CannotStart if the task's private /dev/shm would hide its sandbox."""
        if self._is_below_shm and start.own_shm and self._can_mount():
            raise CannotStart(
                f"its private /dev/shm would hide the sandboxes in {self._sandboxes.root}; move "
                "the agent's work directory, or start the agent with --share-dev-shm"
            )

    def _acquire_cache(self, order: StartProcess, sandbox: Path, user: User | None) -> Path | None:
        """Keep what a task needs from eviction, and return its cache if it gets one.

        Raises CannotStart, OSError.
        """
        wanted = order.options.environment
        if wanted is not None and (self._caches is None or has_image(order.task)):
            raise CannotStart("this agent cannot build an environment for it")
        has_cache = _wants_cache(order)
        if self._caches is None or (wanted is None and not has_cache):
            return None
        cache = self._caches.acquire(
            LaunchId(order.key, order.fence),
            user=self._sandboxes.owner_at(sandbox),
            owner=_ids_of(user),
            digest="" if wanted is None else wanted.digest,
        )
        return cache.home if has_cache else None

    def _streams(self, launch: LaunchId, order: StartProcess) -> Streams | None:
        """Return the work of a relay, or None if none is needed. Raises CannotStart, OSError."""
        options = order.options
        has_files = bool(options.output or options.error)
        if has_files and has_image(order.task):
            # The relay would open the files as the user of podman, not as that of the task.
            raise CannotStart("a task with an image cannot have `output` or `error`")
        # `> /dev/stderr` would truncate a file. podman gives a container pipes itself.
        has_pipes = order.key.framework_id == JOBS and not has_image(order.task)
        if not has_files and not options.has_stdin and not has_pipes:
            return None
        socket = self._terminals.input_socket(launch) if options.has_stdin else ""
        return Streams(socket, options.output, options.error, has_pipes)

    def _with_gpus(self, order: StartProcess, start: StartTask) -> StartTask:
        machine = self._isolation.gpus
        if self._isolation.share_gpu_devices or order.is_executor:
            return machine.restrict(start, order.gpus, close=False)
        if not order.gpus and order.task.resources.amounts.scalar_milli("gpus"):
            reason = "the agent only counts GPUs: name them with --gpus"
        elif not machine.has_device_files(order.gpus):
            reason = "some of its GPUs had no file in /dev when the agent started"
        elif machine.devices and not self._can_close_devices():
            reason = "the launcher cannot close devices: see devices_stay_open in its log"
        else:
            return machine.restrict(start, order.gpus, close=True)
        if reason not in self._warned:
            self._warned.add(reason)
            log.warning("gpus_stay_open", reason=reason)
        return machine.restrict(start, order.gpus, close=False)

    def _restrictions(
        self, order: StartProcess, user: User | None, *, has_allocated_uid: bool
    ) -> Restrictions:
        uid = os.geteuid() if user is None else user.uid
        return restrictions_of(
            order.task.container,
            is_root=uid == 0,
            own_ipc=self._isolation.can_unshare and has_allocated_uid,
            new_privileges=self._isolation.new_privileges,
            capabilities=self._isolation.capabilities,
        )

    def _link_volumes(self, order: StartProcess, sandbox: Path, user: User | None) -> StartProcess:
        """Give the task its volumes, and return the order with their directories."""
        wanted = volumes_in(order.task.resources)
        mounts = order.options.mounts
        if not wanted and not mounts:
            return order
        if self._volumes is None:
            raise CannotStart("this agent keeps no persistent volumes")
        owner = _ids_of(user)
        self._volumes.link(sandbox, wanted, owner)
        linked_in = None if has_image(order.task) else sandbox
        directories = [self._volumes.attach(mount, owner, linked_in) for mount in mounts]
        return replace(order, volume_directories=tuple(map(str, directories)))

    def _share(
        self, order: StartProcess, group: ExecutorId, sandbox: Path, user: User | None
    ) -> Path:
        """Return the task group's shared directory, and link it as `group` in the sandbox."""
        key = ExecutorKey(order.key.framework_id, group).process_key
        with self._share_lock:
            shared = self._sandboxes.share(order.agent_id, key, order.fence)
            if user is not None:
                _grant_access(shared, user)
        if user is None and runs_as_image_user(order):
            shared.chmod(OPEN)
        os.symlink(shared, sandbox / "group")
        return shared


def _ids_of(user: User | None) -> tuple[int, int]:
    if user is None:
        return os.geteuid(), os.getegid()
    return user.uid, user.gid


def _check_cwd(order: StartProcess, user: User | None) -> None:
    """Raise CannotStart if the machine lacks the task's directory. Raises OSError.

    The command changes the directory itself, but its exit code would look like the program's.
    """
    cwd = dict(order.task.command.environment).get(CWD_VARIABLE, "")
    if not os.path.isabs(cwd) or Path(cwd).is_relative_to(FIXED_SANDBOX):
        return
    # With the agent's permissions, the result would reveal what is in private directories.
    with access_as(*_ids_of(user), groups=() if user is None else user.groups):
        try:
            os.stat(f"{cwd}/.")
        except PermissionError as error:
            if user is None or (has_account(user.uid) and user.name != "nobody"):
                return  # FUSE admits the user's own processes, but not this thread.
            raise CannotStart(
                f"cannot enter its directory {cwd}: {error.strerror}; it runs as {user.uid}, until "
                "an administrator maps its owner to a Unix account with `trimast account`"
            ) from None
        except OSError as error:
            raise CannotStart(f"cannot enter its directory {cwd}: {error.strerror}") from None


def _find_home(order: StartProcess, user: User | None) -> str:
    """Return the home of a job's mapped account, or "" if the task keeps its HOME."""
    variables = dict(order.task.command.environment)
    if order.key.framework_id != JOBS or has_image(order.task) or "HOME" in variables:
        return ""
    uid, gid = _ids_of(user)
    if variables.get(ACCOUNT_VARIABLE) != order.user or not has_account(uid):
        return ""
    home = pwd.getpwuid(uid).pw_dir
    # NFS may deny root what it allows the user.
    with access_as(uid, gid, groups=() if user is None else user.groups):
        is_usable = os.path.isabs(home) and os.path.isdir(f"{home}/.")
    return home if is_usable else ""


def _wants_cache(order: StartProcess) -> bool:
    """Return whether a task gets the cache of its user."""
    if order.key.framework_id != JOBS:
        return False
    variables = dict(order.task.command.environment)
    if has_image(order.task):
        # The job must ask for it. An image may bring a filled cache, and may not be trusted with
        # the tokens and packages of its user's other tasks.
        return variables.get(CACHE_VARIABLE) == USER_CACHE
    if order.results is not None and any(map(is_in_cache, order.results.outputs)):
        return False
    return "HOME" not in variables and CACHE_VARIABLE not in variables


def _grant_access(shared: Path, user: User) -> None:
    """Give a user the shared directory. If the group's users differ, make it world-readable."""
    owner = shared.stat().st_uid
    if owner not in {os.geteuid(), user.uid}:
        shared.chmod(OPEN)
    os.chown(shared, user.uid, user.gid, follow_symlinks=False)


def _make_tmp(sandbox: Path, user: User) -> str:
    """Create the task's private /tmp, which counts toward its disk and is deleted with it."""
    directory = sandbox / TMP
    directory.mkdir(PRIVATE)
    os.chown(directory, user.uid, user.gid)
    return str(directory)


def _make_runtime_directory(user: User | None) -> str:
    """Return a private directory with a short path for a user's tasks, or "" if it is taken."""
    uid, gid = _ids_of(user)
    directory = f"/tmp/trimast-run-{uid}"
    try:
        if not os.path.lexists(directory):
            with access_as(uid, gid):
                os.makedirs(directory, PRIVATE, exist_ok=True)
        info = os.lstat(directory)
    except OSError:
        return ""
    is_private = info.st_uid == uid and info.st_mode == stat.S_IFDIR | PRIVATE
    return directory if is_private else ""


def _create_file(path: str, user: User | None) -> str:
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC
    file = os.open(path, flags, 0o644)
    try:
        if user is not None:
            os.chown(file, user.uid, user.gid)
    finally:
        os.close(file)
    return path


DEFAULT_CONTAINER: Final = ContainerInfo()


@lru_cache(64)  # Most tasks have the same settings as earlier ones.
def restrictions_of(
    container: ContainerInfo | None,
    *,
    is_root: bool,
    new_privileges: bool,
    own_ipc: bool = False,
    capabilities: tuple[str, ...] | None = None,
) -> Restrictions:
    """Return the restrictions for a task's process. Raises CannotStart.

    Args:
        is_root: The task runs as root, and can therefore have capabilities.
        new_privileges: Whether setuid programs like sudo work in the task.
        own_ipc: Give the task its own IPC namespace, regardless of what it requests.
        capabilities: The capabilities that the task keeps if it names none; None for all.
    """
    requested = container or DEFAULT_CONTAINER
    kept = requested.capabilities
    if not is_root:
        kept = ()
    elif kept is None:
        kept = capabilities
    namespaces = {
        "pid": requested.own_pids,
        "ipc": own_ipc or requested.own_ipc,
        "net": requested.network is Network.NONE,
    }
    # Without its bounding set, a setuid program could not gain the capabilities that it needs.
    may_gain = new_privileges and not is_root and requested.capabilities is None
    return Restrictions(
        rlimits=tuple(
            (_rlimit_number(rlimit), rlimit.soft, rlimit.hard) for rlimit in requested.rlimits
        ),
        capabilities=None if kept is None or may_gain else tuple(map(CAPABILITIES.index, kept)),
        namespaces=tuple(name for name, is_own in namespaces.items() if is_own),
        no_new_privs=not new_privileges,
    )


def _rlimit_number(rlimit: Rlimit) -> int:
    if rlimit.name == "LOCKS":
        raise CannotStart("Linux no longer has an rlimit LOCKS")
    number: int = getattr(resource, f"RLIMIT_{rlimit.name}")
    return number
