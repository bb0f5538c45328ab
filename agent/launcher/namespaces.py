"""Creates and joins Linux namespaces for tasks.

Only a new process can be in a new pid namespace, so the process that the launcher forked stays
outside and exits with the task's status. Inside, pid 1 reaps orphans, and its only child becomes
the task.
"""

import ctypes
import errno
import fcntl
import os
import signal
import socket
import stat
import struct
import sys
from collections.abc import Iterable
from typing import Final, NoReturn

from msgspec.structs import replace

from trimast.model.value import Value
from trimast.process.user_paths import open_directory

FIXED_SANDBOX: Final = "/run/trimast-sandbox"
"""Where a task with `StartTask.mounts_sandbox` sees its sandbox. On the host, it is empty."""
NAMESPACE_FLAGS: Final = {
    "mount": 0x00020000,
    "ipc": 0x08000000,
    "pid": 0x20000000,
    "net": 0x40000000,
}
_KINDS: Final = ("ipc", "uts", "net", "mnt", "pid", "user")
"""The namespace names in /proc.

`user` is last, because a task may enter a user namespace meanwhile, but cannot leave one.
"""
_ANY_KIND: Final = 0
_MS_REC_SLAVE: Final = 16384 | (1 << 19)
"""Mounts propagate from the host into the namespace, but not back."""
_MS_NOSUID_NODEV: Final = 2 | 4
_MS_NOEXEC: Final = 8
_MS_BIND: Final = 4096
_MS_REMOUNT_RDONLY: Final = 32 | 1
_ONLY_OWN: Final = b"hidepid=4"
"""The mount option that hides processes that the viewer may not inspect, such as other users'.

It needs Linux 5.8. Earlier kernels, where such options would apply to the whole machine, refuse the
mount.
"""
STOP_SIGNALS: Final = (
    signal.SIGTERM,
    signal.SIGINT,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
_NS_GET_USERNS: Final = 0xB701
_NS_GET_OWNER_UID: Final = 0xB704
"""See ioctl_ns(2)."""
_GET_FLAGS: Final = 0x8913
_SET_FLAGS: Final = 0x8914
_IS_UP: Final = 1
_INTERFACE: Final = "16sh14x"
"""`struct ifreq`: the name of an interface and its flags."""
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# These functions are looked up once, not in each new process.
_MOUNT = _LIBC.mount
_UNSHARE = _LIBC.unshare


class Mounts(Value):
    """The mounts in which a task differs from the host.

    Attributes:
        own_shm: See `mount_namespaces.py`.
        own_tmp: A directory to mount as /tmp and /var/tmp, or "" to use the host's.
        passwd: A file to mount as /etc/passwd, or "" to use the host's.
        read_only: Directories to mount read-only, whose paths no user can replace.
        sandbox: A directory to mount on `FIXED_SANDBOX`, or "" for none.
        hides_others: True to hide the processes of other users in /proc.
        hosts, resolvers: See `Loopback`.
    """

    own_shm: bool = False
    own_tmp: str = ""
    passwd: str = ""
    read_only: tuple[str, ...] = ()
    sandbox: str = ""
    hides_others: bool = False
    hosts: str = ""
    resolvers: str = ""


NO_MOUNTS: Final = Mounts()


def enter_new_namespaces(names: Iterable[str], errors: int, mounts: Mounts) -> None:
    """Create namespaces, and return in the process that becomes the task. Raises OSError.

    Args:
        errors: The error pipe. The other processes close it, so that the launcher sees it close
            when the task's program starts.
    """
    wanted = set(names)
    if wanted:
        _unshare(wanted)
    if "net" in wanted:
        _start_loopback()
    if "pid" in wanted:
        # Its own /proc has no processes of others.
        enter_new_mounts(replace(mounts, hides_others=False))
        fork_inside(errors)
        fork_inside(errors)
        _mount_proc()
    elif mounts != NO_MOUNTS:
        enter_new_mounts(mounts)


def enter_new_mounts(mounts: Mounts) -> None:
    """Move this process into a new mount namespace. Raises OSError."""
    _unshare({"mount"})
    for directory in mounts.read_only:
        _mount_read_only(os.fsencode(directory))
    if mounts.sandbox:
        _mount(os.fsencode(mounts.sandbox), FIXED_SANDBOX.encode(), None, _MS_BIND)
    files = {"passwd": mounts.passwd, "hosts": mounts.hosts, "resolv.conf": mounts.resolvers}
    for name, file in files.items():
        if file:
            _mount(os.fsencode(file), f"/etc/{name}".encode(), None, _MS_BIND)
    if mounts.own_shm:
        _mount_shm()
    if mounts.own_tmp:
        _mount_tmp(mounts.own_tmp)
    if mounts.hides_others:
        _mount_proc(_ONLY_OWN)


def enter_new_network(resolvers: str) -> None:
    """Move this process into a new network namespace. Raises OSError.

    Args:
        resolvers: A file to mount as /etc/resolv.conf, or "" to use the host's.
    """
    _unshare({"mount", "net"})
    _start_loopback()
    if resolvers:
        _mount(resolvers.encode(), b"/etc/resolv.conf", None, _MS_BIND)


def provide_tun_device() -> None:
    """Enter a mount namespace in which any user may open /dev/net/tun. Raises OSError."""
    _unshare({"mount"})
    _mount(b"tun", b"/dev/net", b"tmpfs", _MS_NOEXEC, b"mode=755,size=4k")
    os.umask(0)
    os.mknod("/dev/net/tun", stat.S_IFCHR | 0o666, os.makedev(10, 200))


def return_to(namespace: int) -> None:
    """Move the calling thread into the namespace of a file descriptor. Raises OSError."""
    if _LIBC.setns(namespace, _ANY_KIND) != 0:
        _fail("return to a namespace")


def join_network(namespace: int) -> None:
    """Move the calling thread into the network namespace of a file descriptor. Raises OSError."""
    _join("net", namespace)


class TaskNamespaces:
    """The namespaces in which a task differs from this process. Raises OSError.

    With a user namespace, any task can create more namespaces and mount anything in them, such as a
    symlink over its sandbox or a script over a program. Those namespaces are therefore joined only
    with the task's own privileges. A network has no mounts, and may belong to `pasta`.
    """

    def __init__(self, pid: int) -> None:
        self._launcher_created: dict[str, int] = {}
        self._task_created: dict[str, int] = {}
        for name in (kind for kind in _KINDS if os.path.lexists(f"/proc/self/ns/{kind}")):
            file = os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY | os.O_CLOEXEC)
            if _is_own(file, name):
                os.close(file)
            elif name == "net" or (name != "user" and _has_our_owner(file)):
                self._launcher_created[name] = file
            else:
                self._task_created[name] = file

    @property
    def has_own_pids(self) -> bool:
        return "pid" in self._launcher_created

    def join_launcher_created(self) -> None:
        """Join the namespaces that the launcher created.

        A pid namespace applies only to children; see `fork_inside`.
        """
        for name, file in self._launcher_created.items():
            _join(name, file)

    def join_task_created(self) -> bool:
        """Join the namespaces that the task created, and return whether there were any.

        Call this as the task's user. After joining, this process has no capabilities on the host,
        and may have lost its working directory.
        """
        if not self._task_created:
            return False
        user = self._task_created.get("user")
        outermost = None if user is None else _outermost(user)
        if outermost is None or _owner_uid(outermost) != os.geteuid():
            raise OSError(errno.EPERM, "the task is in namespaces that another user has made")
        # User namespaces may be nested. Only the outermost has capabilities over all the others.
        _join("user", outermost)
        for name, file in self._task_created.items():
            if file != outermost:
                _join(name, file)
        return True


def _outermost(user_namespace: int) -> int:
    """Return this user namespace or its ancestor, whichever is a direct child of ours."""
    while not _has_our_owner(user_namespace):
        user_namespace = fcntl.ioctl(user_namespace, _NS_GET_USERNS)
    return user_namespace


def _is_own(file: int, name: str) -> bool:
    return os.path.samestat(os.fstat(file), os.stat(f"/proc/self/ns/{name}"))


def _has_our_owner(file: int) -> bool:
    """Return whether our user namespace owns this one, so that creating it took privileges."""
    owner = fcntl.ioctl(file, _NS_GET_USERNS)
    try:
        return _is_own(owner, "user")
    finally:
        os.close(owner)


def _owner_uid(user_namespace: int) -> int:
    return int.from_bytes(fcntl.ioctl(user_namespace, _NS_GET_OWNER_UID, bytes(4)), sys.byteorder)


def _join(name: str, file: int) -> None:
    if _LIBC.setns(file, _ANY_KIND) != 0:
        _fail(f"namespace ({name})")


def fork_inside(errors: int) -> None:
    """Fork, and return in the child, inside the new pid namespace. The parent waits for it."""
    child = os.fork()
    if child != 0:
        os.close(errors)
        _exit_as(child)


def _exit_as(child: int) -> NoReturn:
    """Wait for the child and exit with its status, ignoring signals that it also receives."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    while True:
        pid, status = os.waitpid(-1, 0)
        if pid == child:
            break
    code = os.waitstatus_to_exitcode(status)
    if code < 0:
        # A process inside cannot kill pid 1, so this reports a signal as a shell does.
        code = 128 - code
    os._exit(code)


def _start_loopback() -> None:
    """Bring up the loopback interface, which is down in a new network namespace."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        response = fcntl.ioctl(any_socket, _GET_FLAGS, struct.pack(_INTERFACE, b"lo", 0))
        _, flags = struct.unpack(_INTERFACE, response)
        fcntl.ioctl(any_socket, _SET_FLAGS, struct.pack(_INTERFACE, b"lo", flags | _IS_UP))


def _unshare(names: set[str]) -> None:
    if _UNSHARE(sum(NAMESPACE_FLAGS[name] for name in names)) != 0:
        _fail(f"namespaces ({', '.join(sorted(names))})")
    if "mount" in names:
        _mount(b"none", b"/", None, _MS_REC_SLAVE)


def _mount_shm() -> None:
    """Mount a private /dev/shm. It needs no size limit, since the task's cgroup is charged."""
    _mount(b"shm", b"/dev/shm", b"tmpfs", _MS_NOSUID_NODEV, b"mode=1777,size=100%")


def _mount_tmp(directory: str) -> None:
    """Mount a directory as /tmp and /var/tmp.

    Symlinks are not followed, since the task's user could point one at a path it may not access.
    """
    file = open_directory(directory)
    try:
        for target in (b"/tmp", b"/var/tmp"):
            if os.path.isdir(target):
                _mount(f"/proc/self/fd/{file}".encode(), target, None, _MS_BIND)
    finally:
        os.close(file)


def _mount_read_only(directory: bytes) -> None:
    # A remount clears the restrictions that it does not repeat.
    restrictions = os.statvfs(directory).f_flag & (_MS_NOSUID_NODEV | _MS_NOEXEC)
    _mount(directory, directory, None, _MS_BIND)
    _mount(b"none", directory, None, _MS_BIND | _MS_REMOUNT_RDONLY | restrictions)


def _mount_proc(options: bytes | None = None) -> None:
    _mount(b"proc", b"/proc", b"proc", _MS_NOSUID_NODEV | _MS_NOEXEC, options)


def _mount(
    source: bytes, target: bytes, kind: bytes | None, flags: int, options: bytes | None = None
) -> None:
    if _MOUNT(source, target, kind, ctypes.c_ulong(flags), options) != 0:
        _fail(f"mount on {target.decode()}")


def _fail(what: str) -> None:
    number = ctypes.get_errno()
    raise OSError(number, f"{what}: {os.strerror(number)}")
