"""Makes the runner the program of a task, and tells it what to run."""

import marshal
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import StartProcess
from trimast.agent.launcher.messages import StartTask, Streams
from trimast.agent.ranges import runner
from trimast.agent.ranges.members import has_input_among
from trimast.agent.runtime.command_line import program_and_arguments
from trimast.agent.sandbox.contents import Sidecar, write_sidecar
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.jobs.placeholder_files import PLACEHOLDER_TIME_S
from trimast.model.jobs.ranges import RANGE_MS, RUNNER_BYTES
from trimast.process.durable_files import write_all
from trimast.process.user_paths import access_as

_PYTHON: Final = os.path.realpath(sys.executable)
_CODE: Final = compile(Path(runner.__file__).read_bytes(), "runner.py", "exec", optimize=2)
_PROLOGUE: Final = f"from marshal import loads\nexec(loads({marshal.dumps(_CODE)!r}))\n"
"""The plan is a script that contains the runner, since the user may be unable to read the package.
To compile it for each range would take as long as several members."""
_ID_VARIABLES: Final = ("MESOS_EXECUTOR_ID", "MESOS_TASK_ID", "TRIMAST_TASK_ID")
_TMP: Final = ("/tmp/", "/var/tmp/")
_PROCESSES: Final = 1
"""The runner does not count against the limit of processes either."""


def plan_range(
    order: StartProcess, start: StartTask, *, can_mount: bool, can_run: bool
) -> StartTask:
    """Return the start order of a range. This blocks. Raises OSError.

    Without a usable runner, only the first member runs, and the spool says so.

    Args:
        start: The order that would start the first member alone.
        can_run: Whether the launcher passes stop signals through a runner.
    """
    bounds = start.bounds
    if bounds is not None:
        mem_bytes = bounds.mem_bytes and bounds.mem_bytes + RUNNER_BYTES
        pids_max = bounds.pids_max and bounds.pids_max + _PROCESSES
        start = replace(start, bounds=replace(bounds, mem_bytes=mem_bytes, pids_max=pids_max))
    spool_path = f"{start.directory}{Sidecar.SPOOL}"
    if not can_run or not _can_use_python(start):
        _create_file(spool_path, _encode_first_alone(), owner=None)
        return start
    changed = {name for follower in order.followers for name, _ in follower.environment}
    variables = dict(order.task.command.environment)
    plan = {
        "members": list(_list_members(order, start)),
        "replaced": _encode({name: variables.get(name, "") for name in changed}),
        "spool_path": os.fsencode(spool_path),
        "stdin": os.fsencode(start.stdin),
        "duration_ms": RANGE_MS,
        "placeholder_time_s": PLACEHOLDER_TIME_S,
        "has_own_shm": start.own_shm and can_mount,
    }
    plan_path = f"{start.directory}{Sidecar.PLAN}"
    owner = None if start.user is None else start.user[:2]
    script = f"{_PROLOGUE}run_range(**loads({marshal.dumps(plan)!r}))\n"
    _create_file(plan_path, script.encode(), owner)
    _create_file(spool_path, b"", owner)
    return replace(
        start,
        program=_PYTHON,
        arguments=(_PYTHON, "-I", "-S", "-B", plan_path),
        # The runner has pipes of its own. The relay only keeps the task's network open.
        streams=None if start.loopback is None else Streams(),
    )


def restrict_to_written(order: StartProcess, sandbox: Path) -> None:
    """Let only the first member run if an input is a result. This blocks. Raises OSError.

    A runner records only the files that its members write.
    """
    if order.results is None or not order.results.outputs:
        return
    outputs = set(order.results.outputs).union(*(member.outputs for member in order.followers))
    if has_input_among(sandbox, outputs):
        write_sidecar(sandbox, Sidecar.SPOOL, _encode_first_alone())


def _encode_first_alone() -> bytes:
    """Return a spool that was cut while the first member was running."""
    record = runner.RECORD.pack(runner.STARTED, 0, runner.read_clock_us(), 0, 0, 0, 0)
    return record + runner.END + bytes([runner.CUT])


def _list_members(order: StartProcess, start: StartTask) -> Iterator[runner.Member]:
    yield os.fsencode(start.program), list(map(os.fsencode, start.arguments)), {}
    first = InstanceId.parse(order.key.task_id)
    command = order.task.command
    names = [name for name in _ID_VARIABLES if start.environment.get(name) == order.key.task_id]
    for follower in order.followers:
        value = command.value if follower.command is None else follower.command
        own_command = replace(
            command, value=value, arguments=follower.arguments or command.arguments
        )
        program, arguments = program_and_arguments(own_command)
        ids = dict.fromkeys(names, task_id_of(first.job, follower.number, first.attempt))
        variables = _encode(ids | dict(follower.environment))
        yield os.fsencode(program), list(map(os.fsencode, arguments)), variables


def _encode(variables: dict[str, str]) -> runner.Variables:
    return {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}


def _can_use_python(start: StartTask) -> bool:
    """Return whether the user of a task can read the interpreter of this agent."""
    paths = (_PYTHON, os.path.realpath(os.__file__))
    if start.own_tmp and any(path.startswith(_TMP) for path in paths):
        return False
    if start.user is None:
        return True
    uid, gid, groups = start.user
    try:
        with access_as(uid, gid, groups):
            for path in paths:
                os.close(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
    except OSError:
        return False
    return True


def _create_file(path: str, data: bytes, owner: tuple[int, int] | None) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        if owner is not None:
            os.fchown(file, *owner)
        write_all(file, data)
    finally:
        os.close(file)
