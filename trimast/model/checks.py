"""Health checks and checks of running tasks, and their results."""

from enum import StrEnum

from trimast.model.command import CommandInfo
from trimast.model.value import Value


class ProbeKind(StrEnum):
    """The kind of a check, named as in `mesos.v1.CheckInfo.Type`."""

    COMMAND = "command"
    HTTP = "http"
    TCP = "tcp"


class Probe(Value):
    """One probe, run on the task's machine.

    Attributes:
        command: The command of a COMMAND probe. It runs in the task's sandbox, as the task's user.
        port: The port of an HTTP or TCP probe.
        scheme, path: The URL parts of an HTTP probe.
        statuses: The healthy status codes of an HTTP probe; empty means 200 to 399.
    """

    kind: ProbeKind
    command: CommandInfo | None = None
    port: int = 0
    scheme: str = "http"
    path: str = ""
    statuses: tuple[int, ...] = ()


class Check(Value):
    """A probe that is repeated; the framework receives its result when that changes.

    Attributes:
        delay_ms: The time from the task's start to the first probe.
        interval_ms: The time from the end of one probe to the start of the next.
    """

    probe: Probe
    delay_ms: int = 15_000
    interval_ms: int = 10_000
    timeout_ms: int = 20_000


class HealthCheck(Value):
    """A check that kills the task after too many consecutive failures.

    Attributes:
        grace_ms: The time after the task's start in which failures do not count, unless a probe has
            already succeeded.
    """

    check: Check
    failures_max: int = 3
    grace_ms: int = 10_000


class CheckResult(Value):
    """The result of the last probe; all None if there was no probe yet or it gave no result.

    Attributes:
        succeeded: whether a TCP connection was made.
    """

    kind: ProbeKind
    exit_code: int | None = None
    status_code: int | None = None
    succeeded: bool | None = None
