"""Makes the calls of one instance of `map`, and writes their outcomes to its sandbox.

The main process is a supervisor that runs no code of the user. It has a child make one call at a
time, and replaces that child if it crashes, is killed for lack of memory or exceeds the time limit.

This module is shipped in an executable zip file, so agents need cloudpickle but not Trimast.
"""

import faulthandler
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
from typing import Any, NoReturn
from zipfile import ZipFile

ARCHIVE = "calls"
RESULTS = "results."
INSIDE_CALL = "TRIMAST_INSIDE_CALL"
"""The variable that tells a nested `map` that it runs in a call."""
WAVES = 4
"""The number of instances that run in sequence on each CPU.

More keep all CPUs busy until the end; fewer spend less time starting Python.
"""
RETURNED, RAISED, CRASHED = "returned", "raised", "crashed"
Outcome = tuple[int, str, bytes, str, bool]
"""The index of the item, how the call ended, its pickled result or exception, the traceback or the
description of the crash, and whether the call wrote output."""

_LENGTH = struct.Struct("<Q")
_POLL_S = 0.05
_EXIT_S = 5.0
_TAIL_BYTES = 2_000


def indexes_of(total: int, count: int, number: int) -> range:
    """Return the indexes of the items of one of `count` instances.

    Instances start in order, so each wave of them takes the next range of items. Within a wave the
    items are dealt round-robin, since adjacent items often take similarly long.
    """
    width = -(-count // WAVES)
    first = number - number % width
    last = min(first + width, count)
    return range(total * first // count + number - first, total * last // count, last - first)


def main() -> None:
    sandbox, number = os.environ["MESOS_SANDBOX"], int(os.environ["TRIMAST_TASK_NUMBER"])
    with ZipFile(os.path.join(sandbox, ARCHIVE)) as archive:
        settings: dict[str, Any] = pickle.loads(archive.read("settings"))
    here = ".".join(map(str, sys.version_info[:2]))
    if settings["python"] != here:
        sys.exit(
            f"the function comes from Python {settings['python']}, but {sys.executable} is {here}:"
            " choose another one with `python`"
        )
    indexes = indexes_of(settings["total"], settings["count"], number)
    writer, child = Writer(sandbox), None
    for index in indexes:
        for _ in range(settings["retries"] + 1):
            if child is None or child.has_exited:
                writer.write()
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
            self._replace(f"{RESULTS}{self._files}", pickle.dumps(self._pending))
            self._replace("call-counts", b"%d %d\n" % (self._done, self.failed))
            self._pending, self._files, self._written_s = [], self._files + 1, time.monotonic()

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
        self.target, self.tail, self._label = target, b"", b""

    def begin(self, label: bytes) -> None:
        if self.tail and not self.tail.endswith(b"\n"):
            self.write(b"\n")
        self.tail, self._label = b"", label

    def copy(self) -> None:
        with suppress(BlockingIOError):
            self.write(os.read(self.source, 1 << 16))

    def write(self, data: bytes) -> None:
        if data:
            start = self._label if self.tail[-1:] in (b"", b"\n") else b""
            text = start + data[:-1].replace(b"\n", b"\n" + self._label) + data[-1:]
            with open(self.target, "wb", closefd=False) as file:
                file.write(text)
            self.tail = (self.tail + data)[-_TAIL_BYTES:]


class Child:
    """The process that makes the calls. The constructor exits if it cannot load the function."""

    _exit: tuple[int, int] | None = None
    """Its exit code, or the negated signal, and its peak memory in KiB."""

    def __init__(
        self, settings: dict[str, Any], number: int, indexes: range, writer: Writer
    ) -> None:
        self._writer, self._relays = writer, (Relay(1), Relay(2))
        self._socket, other = socket.socketpair()
        self._pid = os.fork()
        if not self._pid:
            self._socket.close()
            for relay in self._relays:
                os.dup2(relay.inlet, relay.target)
            serve_calls(other, settings, number, indexes)
        other.close()
        if self._receive(None) is None:
            if self._exit is not None and self._exit[0] > 0:
                sys.exit(self._exit[0])  # Its last line is the reason.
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
            if self._exit is None:
                self._kill()
                logged = f"it exceeded the time limit of {time_limit_s:g} s (`time_limit`)"
            else:
                logged = self._describe_exit()
            tail = stderr.tail.decode(errors="replace").partition(f'  File "{__file__}"')[0]
            kind, data, text = CRASHED, b"", f"{logged}\n{tail}"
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
            for relay in self._relays:
                relay.begin(b"")

    def _receive(self, timeout_s: float | None) -> bytes | None:
        """Return the next message, or None if the child has exited or the time is over."""
        deadline_s = time.monotonic() + (float("inf") if timeout_s is None else timeout_s)
        sources = [self._socket.fileno(), *(relay.source for relay in self._relays)]
        data, poll_s = bytearray(), _POLL_S
        while True:
            self._writer.write_if_due()
            ready = select.select(sources, (), (), poll_s)[0]
            if self._socket.fileno() in ready:
                part = b""
                with suppress(ConnectionError):
                    part = self._socket.recv(1 << 18)
                data += part
                if not part:  # It is exiting.
                    sources, poll_s = sources[1:], 0.002
            elif exited := _reap(self._pid, os.WNOHANG):  # Its own children may hold the socket.
                self._exit = exited
            for relay in self._relays:
                relay.copy()
            if (
                len(data) >= _LENGTH.size
                and len(data) == _LENGTH.size + _LENGTH.unpack_from(data)[0]
            ):
                return bytes(memoryview(data)[_LENGTH.size :])
            if self.has_exited or (not data and time.monotonic() > deadline_s):
                return None

    def _describe_exit(self) -> str:
        assert self._exit is not None
        code, peak_kib = self._exit
        if code >= 0:
            return f"its process exited with status {code}"
        # If the whole instance is being stopped, the signal arrives here too, and the call has not
        # failed: it is made again when the instance restarts.
        time.sleep(2 * _POLL_S)
        if code != -signal.SIGKILL:
            return f"its process was killed by signal {-code} ({signal.strsignal(-code)})"
        limit = os.environ.get("TRIMAST_MEMORY_LIMIT_MIB")
        return (
            f"its process was killed, most likely for lack of memory: it used {peak_kib >> 10} MiB"
            f"{f', and the limit is {limit} MiB' if limit else ''}; request more with `memory`"
        )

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
        for relay in self._relays:
            os.close(relay.source)
            os.close(relay.inlet)


def _reap(pid: int, options: int) -> tuple[int, int] | None:
    found, status, usage = os.wait4(pid, options)
    return (os.waitstatus_to_exitcode(status), usage.ru_maxrss) if found else None


# The child.


def serve_calls(
    channel: socket.socket, settings: dict[str, Any], number: int, indexes: range
) -> NoReturn:
    """Load the function and the items, and make a call for each index that arrives."""
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("1000")  # The kernel must not choose the supervisor.
    os.environ[INSIDE_CALL] = "1"
    faulthandler.enable()
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    function, items = load(settings, number, indexes)
    message, own_pid = b"", os.getpid()
    while os.getpid() == own_pid:  # A call may have forked.
        with suppress(Exception):  # A call may have closed or replaced them.
            sys.stdout.flush()
            sys.stderr.flush()
        channel.sendall(_LENGTH.pack(len(message)) + message)
        request = channel.recv(_LENGTH.size, socket.MSG_WAITALL)
        if not request:
            break
        message = pickle.dumps(call(function, items[_LENGTH.unpack(request)[0]]))
    sys.exit(0)


def load(settings: dict[str, Any], number: int, indexes: range) -> tuple[Any, dict[int, Any]]:
    """Return the function, and the items of this instance by index."""
    path = os.path.join(os.environ["MESOS_SANDBOX"], ARCHIVE)
    # The modules beside the user's script come first, since this machine may have other versions.
    sys.path[:1] = [os.path.join(path, "modules")]
    sys.path += [each for each in settings["path"] if each not in sys.path]
    try:
        import cloudpickle

        with ZipFile(path) as archive:
            if "all" in archive.namelist():
                function, items = cloudpickle.load(archive.open("all"))
                return function, {index: items[index] for index in indexes}
            function = cloudpickle.load(archive.open("function"))
            items = cloudpickle.load(archive.open(f"items.{number}"))
            return function, dict(zip(indexes, items, strict=True))
    except ImportError as error:
        sys.exit(explain_import_error(error, settings["path"]))


def explain_import_error(error: ImportError, paths: list[str]) -> str:
    """Return an error message for a failed import.

    Args:
        paths: the `sys.path` of the submitting program.
    """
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

    if survives(error):
        return bytes(cloudpickle.dumps(error))
    kind = next(each for each in type(error).__mro__ if survives(each))
    arguments = tuple(each if survives(each) else repr(each) for each in error.args)
    attributes = {name: each for name, each in vars(error).items() if survives(each)}
    for name in ("errno", "strerror", "filename") if isinstance(error, OSError) else ():
        attributes |= {} if getattr(error, name) is None else {name: getattr(error, name)}
    return bytes(cloudpickle.dumps((kind, arguments, attributes)))


if __name__ == "__main__":
    main()
