"""The program of a range, which runs its members one after another in one sandbox.

It has only the rights of the task's user, and starts once for each range. So it imports little,
and nothing of this package. It appends a record to the *spool* before and after each member:

    spool = (STARTED SUCCEEDED)... [STARTED]

The agent *cuts* a range by appending a byte of its own. Appends are atomic, so both sides agree
on which records precede the cut, and only those count. The runner takes no step whose record comes
after it, except that it always starts the first member. So the agent knows which member has the
sandbox, without any help from the runner.

A member that does anything unusual gets no SUCCEEDED record. The runner then leaves its files, and
exits with its status, as if that member had been the only one.
"""

import ctypes
import os
import select
import signal
import stat
import struct
import time

TYPE_CHECKING = False  # The import of `typing` takes as long as several members.
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Final, NoReturn

RECORD: Final = struct.Struct("<BIQQQQQ")
"""The kind, the length of the files that follow, and then in microseconds: CLOCK_BOOTTIME, the CPU
time of the range, that since the first record with its waits for a CPU, and the CPU time of the
member. Last is the member's peak memory in KiB. `END` follows the files."""
FILE: Final = struct.Struct("<HIdI")
"""The length of the path, the mode, the mtime, and the length of the contents. Both follow."""
CUT: Final = 0
STARTED: Final = 1
SUCCEEDED: Final = 2
END: Final = b"\xff"
"""The last byte of a record. A cut that follows an incomplete record cannot complete it."""

NAME: Final = b"trimast-runner"
FILE_BYTES_MAX: Final = 64 * 1024
RESULT_BYTES_MAX: Final = 256 * 1024
NEW_FILES_MAX: Final = 256
INPUT_FILES_MAX: Final = 16_000
"""The runner shares the memory limit of its members, so it must stay within `RUNNER_BYTES`."""
SPOOL_BYTES_MAX: Final = 4 * 1024 * 1024
"""No member starts once the spool is this large."""
FREE_BYTES_MIN: Final = 16 * 1024 * 1024
FREE_INODES_MIN: Final = 1_024

_STREAMS: Final = {1: b"./stdout", 2: b"./stderr"}
_TMP: Final = b"./.tmp/"
_IPC_TABLES: Final = ("/proc/sysvipc/shm", "/proc/sysvipc/sem", "/proc/sysvipc/msg")
_DEFAULT_PATH: Final = os.fsencode(os.defpath)
_PIPE_BYTES: Final = 1024 * 1024
_SET_DUMPABLE: Final = 4
_SET_NAME: Final = 15
_SET_CHILD_SUBREAPER: Final = 36
_ALL_EVENTS: Final = 0xFFF
_CANNOT_EXECUTE: Final = 126

Variables = dict[bytes, bytes]
Member = tuple[bytes, list[bytes], Variables]
"""The program, its arguments, and the variables in which it differs from the first member."""
Tree = dict[bytes, os.stat_result]


class Unusual(Exception):
    """The current member must be the last."""


class Workspace:
    """All that a member can leave behind. Methods raise Unusual, OSError and RecursionError.

    They are called only while no process of a member exists, and never follow a link.
    """

    def __init__(self, libc: ctypes.CDLL, placeholder_time_s: int, *, has_own_shm: bool) -> None:
        self._has_own_shm = has_own_shm
        self._root = os.stat(".")
        self._inputs: set[int] = set()
        placeholders: list[bytes] = []
        for path, info in self._scan(b"."):
            self._inputs.add(_stamp(path, info))
            if len(self._inputs) > INPUT_FILES_MAX:
                raise Unusual
            if not info.st_size and info.st_mtime == placeholder_time_s:
                placeholders.append(path)
        self._tables = [_open(path) for path in _IPC_TABLES]
        self._vmstat = _open("/proc/vmstat")
        self._kernel_state = self._read_kernel_state()
        self._changes = select.poll()
        # A bind mount may have the device of the sandbox, and its files must not be deleted.
        self._changes.register(os.open("/proc/self/mounts", os.O_RDONLY), select.POLLPRI)
        if placeholders:
            # The launcher kills a task for a read, but the next member may be running by then.
            events = libc.inotify_init1(os.O_CLOEXEC)
            if any(libc.inotify_add_watch(events, path, _ALL_EVENTS) < 0 for path in placeholders):
                raise Unusual
            self._changes.register(events, select.POLLIN)

    def list_written(self) -> Tree:
        """Return the streams and the new entries, each directory after its contents."""
        if self._changes.poll(0) or self._read_kernel_state() != self._kernel_state:
            raise Unusual
        if self._has_own_shm and os.listdir("/dev/shm"):
            raise Unusual
        disk = os.statvfs(".")
        lacks_inodes = disk.f_files and disk.f_favail < FREE_INODES_MIN
        if lacks_inodes or disk.f_bavail * disk.f_frsize < FREE_BYTES_MIN:
            raise Unusual  # A write may have failed.
        if _stamp(b".", os.stat(".")) != _stamp(b".", self._root):
            raise Unusual
        written: Tree = {}
        unchanged_count = 0
        for path, info in self._scan(b"."):
            is_unchanged = _stamp(path, info) in self._inputs
            unchanged_count += is_unchanged
            if not is_unchanged or path in _STREAMS.values():
                written[path] = info
            if len(written) > NEW_FILES_MAX + len(_STREAMS):
                raise Unusual
        if unchanged_count != len(self._inputs):
            raise Unusual
        return written

    def _scan(self, directory: bytes) -> Iterator[tuple[bytes, os.stat_result]]:
        with os.scandir(directory) as entries:
            for entry in entries:
                info = entry.stat(follow_symlinks=False)
                if stat.S_ISDIR(info.st_mode):
                    if info.st_dev != self._root.st_dev:
                        raise Unusual
                    yield from self._scan(entry.path)
                yield entry.path, info

    def _read_kernel_state(self) -> list[bytes]:
        """Return the objects of System V IPC, and the machine's count of kills for memory."""
        oom_kills = _read(self._vmstat).partition(b"\noom_kill ")[2].partition(b"\n")[0]
        return [oom_kills, *map(_read, self._tables)]


def _stamp(path: bytes, info: os.stat_result) -> int:
    """Return a hash of what stays the same unless a member changes its input."""
    if stat.S_ISDIR(info.st_mode) or path in _STREAMS.values():
        return hash((path, info.st_ino, info.st_mode, info.st_gid))
    return hash((path, info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns))


def _open(path: str) -> int | None:
    try:
        return os.open(path, os.O_RDONLY)
    except OSError:
        return None


def _read(file: int | None) -> bytes:
    return b"" if file is None else os.pread(file, 16 * 1024, 0)


def encode_files(written: Tree) -> bytes:
    """Return the files of a record. Raises Unusual, OSError."""
    parts: list[bytes] = []
    room = RESULT_BYTES_MAX
    for path, info in written.items():
        if path.startswith(_TMP):
            continue
        data = b""
        if stat.S_ISLNK(info.st_mode):
            data = os.readlink(path)
        elif stat.S_ISREG(info.st_mode):
            if info.st_size > FILE_BYTES_MAX or info.st_nlink > 1:
                raise Unusual
            if info.st_size:
                file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
                data = os.read(file, info.st_size + 1)
                os.close(file)
            if len(data) != info.st_size:
                raise Unusual
        elif not stat.S_ISDIR(info.st_mode):
            continue
        name = path.removeprefix(b"./")
        parts += FILE.pack(len(name), info.st_mode, info.st_mtime, len(data)), name, data
        room -= FILE.size + len(name) + len(data)
        if room < 0:
            raise Unusual
    return b"".join(parts)


def delete_written(written: Tree) -> None:
    """Restore the sandbox. Raises OSError."""
    for stream, path in _STREAMS.items():
        if written.pop(path).st_size:
            os.ftruncate(stream, 0)
    for path, info in written.items():
        if stat.S_ISDIR(info.st_mode):
            os.rmdir(path)
        else:
            os.unlink(path)


class Children:
    """Runs one member at a time, and copies its pipes to the streams of the sandbox.

    Attributes:
        cpu_us, peak_kib: The figures of the latest member.
        has_leftovers: Whether a process of that member is still running.
    """

    def __init__(self, stdin: bytes) -> None:
        self._stdin = stdin
        self._woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._has_lost_output = False
        self.cpu_us = 0
        self.peak_kib = 0
        self.has_leftovers = False
        # A signal that is meant for a member must not end the runner. It is pending instead.
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals() - {signal.SIGCHLD})
        signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)

    def run(self, program: bytes, arguments: list[bytes], variables: Variables) -> int:
        """Return the exit code of a member, or the negated number of its signal."""
        self.cpu_us = self.peak_kib = 0
        pipes = {stream: os.pipe() for stream in _STREAMS}
        actions: list[tuple[int | bytes, ...]] = []
        actions += ((os.POSIX_SPAWN_DUP2, ends[1], stream) for stream, ends in pipes.items())
        if self._stdin:
            actions.append((os.POSIX_SPAWN_OPEN, 0, self._stdin, os.O_RDONLY, 0))
        try:
            pid = os.posix_spawn(  # noqa: TID251 - A member needs no session of its own.
                program,
                arguments,
                variables,
                file_actions=actions,
                setsigmask=(),
                setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),
            )
        except (OSError, ValueError) as error:
            self._write(2, os.fsencode(f"trimast: cannot start the task: {error}\n"))
            return _CANNOT_EXECUTE
        sources: dict[int, int] = {}
        for stream, (source, end) in pipes.items():
            os.close(end)
            sources[source] = stream
        code = self._wait(pid, sources)
        for source in sources:
            os.close(source)
        if self._has_lost_output:
            self._write(2, b"trimast: the output is incomplete\n")
            return code or 1
        return code

    def _wait(self, pid: int, sources: dict[int, int]) -> int:
        poll = select.poll()
        for file in (self._woken, *sources):
            poll.register(file, select.POLLIN)
        unclosed = set(sources)

        def copy(timeout_ms: int | None) -> bool:
            """Copy what is ready, and return whether a child may have exited."""
            ready = [file for file, _ in poll.poll(timeout_ms)]
            for file in ready:
                data = os.read(file, _PIPE_BYTES)
                if not data:
                    poll.unregister(file)
                    unclosed.remove(file)
                elif file in sources:
                    self._write(sources[file], data)
            return self._woken in ready

        code = None
        while code is None:
            if copy(None):
                code = self._reap(pid)
        copy(0)
        # A shell dies of a stop at once. A closed pipe would abort the save of its program.
        while unclosed and signal.sigpending():
            copy(None)
        return code

    def _reap(self, pid: int) -> int | None:
        """Collect all children that have exited, and return the code of one if it is among them."""
        code = None
        while True:
            try:
                child, status, usage = os.wait4(-1, os.WNOHANG)
            except ChildProcessError:
                self.has_leftovers = False
                return code
            if not child:
                self.has_leftovers = True
                return code
            self.cpu_us += int((usage.ru_utime + usage.ru_stime) * 1e6)
            self.peak_kib = max(self.peak_kib, usage.ru_maxrss)
            if child == pid:
                code = os.waitstatus_to_exitcode(status)

    def _write(self, stream: int, data: bytes) -> None:
        try:
            while data:
                data = data[os.write(stream, data) :]
        except OSError:
            self._has_lost_output = True


class Spool:
    """The runner's end of the spool."""

    def __init__(self, path: bytes) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND)
        self._schedstat = _open("/proc/self/schedstat")
        self._first = (0, 0)
        self._members_us = 0
        self.size_bytes = 0

    def append(
        self, kind: int, at_us: int, files: bytes = b"", cpu_us: int = 0, peak_kib: int = 0
    ) -> bool:
        """Append a record, and return whether it is complete and precedes the cut."""
        self._members_us += cpu_us
        total_us = self._members_us + time.process_time_ns() // 1000
        # The members are assumed to wait for a CPU as much as this process does.
        ran_ns, waited_ns = self._read_schedstat()
        if not self.size_bytes:
            self._first = ran_ns, waited_ns  # Ranges often start at once, and then all wait.
        ran_ns -= self._first[0]
        waited_ns -= self._first[1]
        used_us = self._members_us + ran_ns // 1000
        busy_us = used_us + used_us * waited_ns // (ran_ns or 1 << 62)
        head = RECORD.pack(kind, len(files), at_us, total_us, busy_us, cpu_us, peak_kib)
        record = head + files + END
        self.size_bytes += len(record)
        try:
            is_complete = os.write(self._file, record) == len(record)
        except OSError:
            return False
        return is_complete and os.lseek(self._file, 0, os.SEEK_CUR) == self.size_bytes

    def _read_schedstat(self) -> tuple[int, int]:
        """Return the nanoseconds for which this process has run, and has waited for a CPU."""
        ran_ns, waited_ns, *_ = map(int, _read(self._schedstat).split() or (0, 0))
        return ran_ns, waited_ns


def read_clock_us() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1000


def find_program(name: bytes, search_path: bytes) -> bytes | None:
    """Return the path of an executable file, or None."""
    paths = [name]
    if b"/" not in name:
        paths = [(directory or b".") + b"/" + name for directory in search_path.split(b":")]
    return next((path for path in paths if os.access(path, os.X_OK) and os.path.isfile(path)), None)


def read_variables() -> Variables:
    """Return the environment of the task. Python may have added to `os.environ`."""
    with open("/proc/self/environ", "rb") as file:
        entries = file.read().split(b"\0")[:-1]
    return {name: value for name, _, value in (entry.partition(b"=") for entry in entries)}


def run_range(
    *,
    members: list[Member],
    replaced: Variables,
    spool_path: bytes,
    stdin: bytes,
    duration_ms: int,
    placeholder_time_s: int,
    has_own_shm: bool,
) -> NoReturn:
    """Run members until one is unusual, the time is up, or the range is cut.

    Args:
        replaced: The values that the job gives the first member for the variables of the others.
    """
    end_us = read_clock_us() + 1000 * duration_ms
    libc = ctypes.CDLL(None)
    libc.prctl(_SET_NAME, NAME, 0, 0, 0)
    is_reaper = libc.prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
    children = Children(stdin)
    spool = Spool(spool_path)
    shared = read_variables()
    programs: dict[tuple[bytes, bytes], bytes | None] = {}
    workspace = None
    # If the agent has changed one of those variables, the other members would lack that change.
    if is_reaper and replaced.items() <= shared.items():
        try:
            workspace = Workspace(libc, placeholder_time_s, has_own_shm=has_own_shm)
        except Unusual, OSError, RecursionError:
            workspace = None
    for name, arguments, changed in members:
        variables = shared | changed
        search = (name, variables.get(b"PATH", _DEFAULT_PATH))
        program = programs[search] = programs.get(search) or find_program(*search)
        is_first = not spool.size_bytes
        if program is None or signal.sigpending():
            _exit_like(libc, _CANNOT_EXECUTE if is_first else 0)
        if not spool.append(STARTED, read_clock_us()) and not is_first:
            break
        code = children.run(program, arguments, variables)
        ended_us = read_clock_us()
        # A program may exit with 0 after a signal, without having finished its work.
        if code or workspace is None or children.has_leftovers or signal.sigpending():
            _exit_like(libc, code)
        try:
            written = workspace.list_written()
            files = encode_files(written)
            if not spool.append(SUCCEEDED, ended_us, files, children.cpu_us, children.peak_kib):
                break
            if ended_us >= end_us or spool.size_bytes >= SPOOL_BYTES_MAX:
                break
            delete_written(written)
        except Unusual, OSError, RecursionError:
            break
    os._exit(0)


def _exit_like(libc: ctypes.CDLL, code: int) -> NoReturn:
    if code < 0:
        libc.prctl(_SET_DUMPABLE, 0, 0, 0, 0)  # Only the member leaves a core file.
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {-code})
        os.kill(os.getpid(), -code)
    os._exit(code if code >= 0 else 128 - code)
