"""Makes the calls of one instance of `map`, and writes their outcomes to its sandbox.

The main process is a supervisor that runs no code of the user. It has a child make one call at a
time, and replaces that child if it crashes, is killed for lack of memory or exceeds the time limit.

This module is shipped in an executable zip file, so agents need cloudpickle but not Trimast.
"""

import faulthandler
import math
import multiprocessing
import os
import pickle
import select
import signal
import socket
import struct
import sys
import time
import traceback
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn
from zipfile import ZipFile

RESULTS = "results."
COUNTS = "call-counts"
INSIDE_CALL = "TRIMAST_INSIDE_CALL"
"""The variable that tells a nested `map` that it runs in a call."""
RETURNED = "returned"
RAISED = "raised"
CRASHED = "crashed"
Outcome = tuple[int, str, bytes, str, bool]
"""The index of the item, how the call ended, its pickled result or exception, the traceback or the
description of the crash, and whether the call wrote output."""

_LENGTH = struct.Struct("<Q")
_POLL_S = 0.05
_EXIT_S = 5.0
_TAIL_BYTES = 2_000


def has_outcomes(path: str) -> bool:
    """Return whether a path in the sandbox is that of a batch of outcomes."""
    return path.startswith(RESULTS) and path.removeprefix(RESULTS).isdecimal()


def indexes_of(total: int, count: int, number: int, waves: int) -> range:
    """Return the indexes of the items of one of `count` instances.

    Instances start in order, so each of the `waves` takes the next range of items. Within a wave
    the items are dealt round-robin, since adjacent items often take similarly long.
    """
    width = math.ceil(count / waves)
    first = number - number % width
    last = min(first + width, count)
    return range(total * first // count + number - first, total * last // count, last - first)


def main(archive_path: Path) -> None:
    sandbox = os.environ["MESOS_SANDBOX"]
    number = int(os.environ["TRIMAST_TASK_NUMBER"])
    with ZipFile(archive_path) as archive:
        settings: dict[str, Any] = pickle.loads(archive.read("settings"))
    settings["archive"] = archive_path
    here = ".".join(map(str, sys.version_info[:2]))
    if settings["python"] != here:
        sys.exit(
            f"the function comes from Python {settings['python']}, but {sys.executable} is {here}:"
            " choose another one with `python`"
        )
    indexes = indexes_of(settings["total"], settings["count"], number, settings["waves"])
    writer = Writer(sandbox)
    child = None
    for index in indexes:
        for retry in range(settings["retries"] + 1):
            if child is None or child.has_exited or retry:  # The call may have changed its item.
                writer.write()
                if child is not None:
                    child.stop()
                child = Child(settings, number, indexes, writer)
            outcome = child.call(index, settings["time_limit_s"])
            if outcome[1] == RETURNED:
                break
        writer.add(outcome)  # type: ignore[possibly-undefined]
    writer.write()
    if child is not None:
        child.stop()
    if writer.failed:
        sys.exit(f"{writer.failed} of {len(indexes)} calls failed; {writer.first_failure}")


class Writer:
    """Writes outcomes in batches, and the counts that the agent reports to the masters."""

    def __init__(self, sandbox: str) -> None:
        self._sandbox = sandbox
        self._pending: list[Outcome] = []
        self._files = self._done = 0
        self._written_s = time.monotonic()
        self.failed = 0
        self.first_failure = ""

    def add(self, outcome: Outcome) -> None:
        self._pending.append(outcome)
        self._done += outcome[1] == RETURNED
        self.failed += outcome[1] != RETURNED
        if outcome[1] != RETURNED and not self.first_failure:
            self.first_failure = f"item {outcome[0]}: {summarize(outcome)}"

    def write_if_due(self) -> None:
        # The interval grows, so that a week of calls makes fewer than 40,000 files.
        if time.monotonic() - self._written_s >= max(_POLL_S, self._files / 1000):
            self.write()

    def write(self) -> None:
        if self._pending:
            # The counts come first, since `map` cancels the job as soon as it reads a failure.
            self._replace(COUNTS, b"%d %d\n" % (self._done, self.failed))
            self._replace(f"{RESULTS}{self._files}", pickle.dumps(self._pending))
            self._pending = []
            self._files += 1
            self._written_s = time.monotonic()

    def _replace(self, name: str, data: bytes) -> None:
        draft = os.path.join(self._sandbox, ".draft")
        with open(draft, "wb") as file:
            file.write(data)
        os.replace(draft, os.path.join(self._sandbox, name))


def summarize(outcome: Outcome) -> str:
    """Return one line about a failed call."""
    lines = outcome[3].strip().splitlines()
    if outcome[1] == CRASHED:
        return lines[0]
    last_frame = max(
        (at for at, line in enumerate(lines) if line.startswith("  File ")), default=-1
    )
    return next((line for line in lines[last_frame + 1 :] if line[:1] != " "), lines[-1])


class Relay:
    """Copies the child's stdout or stderr to that of the instance, with a label on each line.

    Attributes:
        tail: The end of what the current call has written.
    """

    def __init__(self, target: int) -> None:
        self.source, self.inlet = os.pipe()
        os.set_blocking(self.source, False)
        self.target = target
        self.tail = b""
        self._label = b""

    def begin(self, label: bytes) -> None:
        if self.tail and not self.tail.endswith(b"\n"):
            self.write(b"\n")
        self.tail = b""
        self._label = label

    def copy(self) -> None:
        with suppress(BlockingIOError):
            self.write(os.read(self.source, 1 << 16))

    def write(self, data: bytes) -> None:
        if data:
            is_at_line_start = self.tail[-1:] in (b"", b"\n")
            start = self._label if is_at_line_start else b""
            text = start + data[:-1].replace(b"\n", b"\n" + self._label) + data[-1:]
            with open(self.target, "wb", closefd=False) as file:
                file.write(text)
            self.tail = (self.tail + data)[-_TAIL_BYTES:]


def open_oom_counter() -> int | None:
    """Open the file that counts the kills for memory in this instance's cgroup, if it has one."""
    with suppress(OSError), open("/proc/self/cgroup") as file:
        paths = {line.rstrip().split(":", 2)[2] for line in file if "/task-" in line}
        for path in [*paths, *[""] * os.path.exists("/run/.containerenv")]:
            for name in (f"/memory{path}/memory.oom_control", f"{path}/memory.events"):
                with suppress(OSError):
                    return os.open(f"/sys/fs/cgroup{name}", os.O_RDONLY)
    return None


class Child:
    """The process that makes the calls. The constructor exits if it cannot load the function."""

    _exit: int | None = None
    """Its exit code, or the negated signal."""

    def __init__(
        self, settings: dict[str, Any], number: int, indexes: range, writer: Writer
    ) -> None:
        self._writer = writer
        self._relays = (Relay(1), Relay(2))
        self._socket, other = socket.socketpair()
        self._pid = os.fork()
        if not self._pid:
            self._socket.close()
            for relay in self._relays:
                os.dup2(relay.inlet, relay.target)
            serve_calls(other, settings, number, indexes)
        other.close()
        self._oom_counter = open_oom_counter()
        self._oom_kills = self._count_oom_kills()
        if self._receive(None) is None:
            if self._exit is not None and self._exit > 0:
                sys.exit(self._exit)  # Its last line is the reason.
            sys.exit(f"cannot load the function and its items: {self._describe_exit()}")

    @property
    def has_exited(self) -> bool:
        return self._exit is not None

    def call(self, index: int, time_limit_s: float | None) -> Outcome:
        stdout, stderr = self._relays
        for relay in self._relays:
            relay.begin(b"[%d] " % index)
        with suppress(OSError):  # `_receive` notices that it has exited.
            self._socket.sendall(_LENGTH.pack(index))
        message = self._receive(time_limit_s)
        has_output = bool(stdout.tail or stderr.tail)
        if message is not None:
            kind, data, text = pickle.loads(message)
            logged = text
        else:
            is_late = self._exit is None and self._count_oom_kills() == self._oom_kills
            if self._exit is None:
                self._kill()
            if is_late:
                logged = f"it exceeded the time limit of {time_limit_s:g} s (`time_limit`)"
            else:
                logged = self._describe_exit()
            tail = stderr.tail.decode(errors="replace").partition(f'  File "{__file__}"')[0]
            kind = CRASHED
            data = b""
            text = f"{logged}\n{tail}"
        for relay in self._relays:
            relay.begin(b"[%d] " % index)
        if logged:
            stderr.write(logged.rstrip().encode(errors="replace") + b"\n")
        if self.has_exited:
            self._close()
        return index, kind, data, text.rstrip(), has_output

    def stop(self) -> None:
        """Let the child run its exit handlers, which may write output."""
        if not self.has_exited:
            self._socket.shutdown(socket.SHUT_WR)
            self._receive(_EXIT_S)
            if self._exit is None:
                self._kill()
            for relay in self._relays:
                relay.begin(b"")
            self._close()

    def _receive(self, timeout_s: float | None) -> bytes | None:
        """Return the next message, or None after an exit, a kill for memory or the timeout."""
        deadline_s = float("inf")
        if timeout_s is not None:
            deadline_s = time.monotonic() + timeout_s
        sources = [self._socket.fileno(), *(relay.source for relay in self._relays)]
        data = bytearray()
        poll_s = _POLL_S
        while True:
            self._writer.write_if_due()
            ready = select.select(sources, (), (), poll_s)[0]
            if self._socket.fileno() in ready:
                part = b""
                with suppress(ConnectionError):
                    part = self._socket.recv(1 << 18)
                data += part
                if not part:  # It is exiting.
                    sources = sources[1:]
                    poll_s = 0.002
            else:  # Its own children may hold the socket.
                self._exit = _reap(self._pid, os.WNOHANG)
            for relay in self._relays:
                relay.copy()
            if self._count_oom_kills() != self._oom_kills:
                return None  # The call may wait for that process forever, or miss its result.
            has_length = len(data) >= _LENGTH.size
            if has_length and len(data) == _LENGTH.size + _LENGTH.unpack_from(data)[0]:
                return bytes(memoryview(data)[_LENGTH.size :])
            if self.has_exited or (not data and time.monotonic() > deadline_s):
                return None

    def _count_oom_kills(self) -> bytes:
        if self._oom_counter is None:
            return b""
        counters = os.pread(self._oom_counter, 4096, 0)
        return counters.partition(b"\noom_kill ")[2].partition(b"\n")[0]

    def _describe_exit(self) -> str:
        if self._count_oom_kills() != self._oom_kills:
            limit = os.environ.get("TRIMAST_MEMORY_LIMIT_MIB")
            if limit:
                shortage = f"it needs more than {limit} MiB"
            else:
                shortage = "its machine is full"
            return f"it was killed for lack of memory: {shortage}; request more with `memory`"
        assert self._exit is not None
        if self._exit >= 0:
            return f"its process exited with status {self._exit}"
        # If the whole instance is being stopped, the signal arrives here too, and the call has not
        # failed: it is made again when the instance restarts.
        time.sleep(2 * _POLL_S)
        return f"its process was killed by signal {-self._exit} ({signal.strsignal(-self._exit)})"

    def _kill(self) -> None:
        """Kill the child and its descendants. They share the process group of the instance."""
        parents: dict[int, int] = {}
        for name in filter(str.isdecimal, os.listdir("/proc")):
            with suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as file:
                parents[int(name)] = int(file.read().rpartition(b")")[2].split()[1])
        tree = [self._pid]
        for pid in tree:
            tree += [child for child, parent in parents.items() if parent == pid]
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        self._exit = _reap(self._pid, 0)

    def _close(self) -> None:
        self._socket.close()
        if self._oom_counter is not None:
            os.close(self._oom_counter)
        for relay in self._relays:
            os.close(relay.source)
            os.close(relay.inlet)


def _reap(pid: int, options: int) -> int | None:
    found, status = os.waitpid(pid, options)
    if not found:
        return None
    return os.waitstatus_to_exitcode(status)


# The child.


def serve_calls(
    channel: socket.socket, settings: dict[str, Any], number: int, indexes: range
) -> NoReturn:
    """Load the function and the items, and make a call for each index that arrives."""
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("1000")  # The kernel must not choose the supervisor.
    os.environ[INSIDE_CALL] = "1"
    faulthandler.enable()
    sys.stdout.reconfigure(line_buffering=True, write_through=False)  # type: ignore[union-attr]
    function, items = load(settings, number, indexes)
    # So that `multiprocessing` finds the functions of the user's script by their names. Its other
    # start methods would import that script, which is not here.
    multiprocessing.set_start_method("fork", force=True)
    script = sys.modules["__main__"] = ModuleType("__main__")
    unwrapped = getattr(function, "func", function)
    if getattr(unwrapped, "__module__", "") == "__main__" and hasattr(unwrapped, "__globals__"):
        vars(script).update(unwrapped.__globals__, **{unwrapped.__name__: unwrapped})
    message = b""
    own_pid = os.getpid()
    directory = os.getcwd()
    while os.getpid() == own_pid:  # A call may have forked.
        with suppress(Exception):  # A call may have closed or replaced them.
            sys.stdout.flush()
            sys.stderr.flush()
        os.chdir(directory)
        channel.sendall(_LENGTH.pack(len(message)) + message)
        request = channel.recv(_LENGTH.size, socket.MSG_WAITALL)
        if not request:
            break
        message = pickle.dumps(call(function, items[_LENGTH.unpack(request)[0]]))
    sys.exit(0)


def load(settings: dict[str, Any], number: int, indexes: range) -> tuple[Any, dict[int, Any]]:
    """Return the function, and the items of this instance by index."""
    try:
        import cloudpickle

        with ZipFile(settings["archive"]) as archive:
            if "all" in archive.namelist():
                function, items = cloudpickle.load(archive.open("all"))
                return function, {index: items[index] for index in indexes}
            function = cloudpickle.load(archive.open("function"))
            items = cloudpickle.load(archive.open(f"items.{number}"))
            return function, dict(zip(indexes, items, strict=True))
    except ImportError as error:
        sys.exit(explain_import_error(error, sys.path))


def explain_import_error(error: ImportError, paths: list[str]) -> str:
    """Return an error message for a failed import.

    Args:
        paths: The directories that were searched.
    """
    if os.environ.get("TRIMAST_PYTHON"):
        return (
            f"{error}: add its package to the dependencies of your project or to `requirements`;"
            " a module of your own must be in the `project`, and not in its .gitignore"
        )
    for path in paths:
        if path.startswith(("/tmp/", "/var/tmp/")) and not os.path.exists(path):
            return (
                f"{error}. Tasks have a /tmp of their own, so they cannot see {path}: keep your"
                " packages and programs in another directory"
            )
    if error.name == "cloudpickle":
        return f"{sys.executable} has no cloudpickle: install it, or choose another `python`"
    return f"{error}: {sys.executable} needs the packages of the function"


def call(function: Any, item: Any) -> tuple[str, bytes, str]:
    """Return how the call ended, its pickled result or exception, and the traceback."""
    import cloudpickle

    try:
        return RETURNED, cloudpickle.dumps(function(item)), ""
    except SystemExit as error:
        return CRASHED, b"", f"it called sys.exit({error.code!r})"
    except BaseException as error:
        within = error.__traceback__ and error.__traceback__.tb_next
        text = "".join(traceback.format_exception(type(error), error, within))
        return RAISED, dump_exception(error), text


def dump_exception(error: BaseException) -> bytes:
    """Pickle an exception, or else its class, arguments and attributes as far as possible.

    Pickle calls the constructor with `args`, which fails or changes the message for many classes.
    """
    import cloudpickle

    def survives(value: Any) -> bool:
        try:
            copy = cloudpickle.loads(cloudpickle.dumps(value))
            return value is not error or (type(copy), str(copy)) == (type(error), str(error))
        except Exception:
            return False

    def to_picklable(value: Any) -> Any:
        if survives(value):
            return value
        return repr(value)

    if survives(error):
        return bytes(cloudpickle.dumps(error))
    kind = next(base for base in type(error).__mro__ if survives(base))
    arguments = tuple(to_picklable(argument) for argument in error.args)
    attributes = {name: value for name, value in vars(error).items() if survives(value)}
    if isinstance(error, OSError):
        # OSError does not keep these attributes in its `__dict__`.
        for name in ("errno", "strerror", "filename"):
            if getattr(error, name) is not None:
                attributes[name] = getattr(error, name)
    return bytes(cloudpickle.dumps((kind, arguments, attributes)))
