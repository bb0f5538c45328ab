"""Records of what tasks really did, which they write outside their machines."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.machines.machine import OUTSIDE

_FIELDS: Final = "$TRIMAST_JOB $TRIMAST_TASK_NUMBER $TRIMAST_ATTEMPT $HOSTNAME $EPOCHREALTIME"
_LINES: Final = 2000
PRINT_OUTPUT: Final = f'seq -f "$TRIMAST_JOB $TRIMAST_TASK_NUMBER %g" {_LINES}'
AWAIT_GATE: Final = f"until [ -e {OUTSIDE}/gate ]; do sleep 0.2; done"
"""A script that waits for `Records.open_gate`."""


def expected_outputs(job: str, count: int) -> dict[int, bytes]:
    """Return what `PRINT_OUTPUT` prints in each instance: several pages that no other prints."""
    return {
        number: "".join(f"{job} {number} {line + 1}\n" for line in range(_LINES)).encode()
        for number in range(count)
    }


def recorded(script: str) -> list[str]:
    """Return a command that records the events `start`, `sigterm` and `end` of a bash script."""
    lines = [
        f'record() {{ echo "$1 {_FIELDS}" >> {OUTSIDE}/records; }}',
        "trap 'record sigterm; exit 143' TERM",
        "record start",
        f"({script}) & wait $!",
        "record end",
    ]
    return ["bash", "-ec", "\n".join(lines)]


@dataclass(frozen=True, slots=True)
class Record:
    """One event of an attempt. `time_s` is on the wall clock, which containers share."""

    job: str
    number: int
    attempt: int
    machine: str
    time_s: float


class Records:
    """Reads the records of all tasks."""

    def __init__(self, outside: Path) -> None:
        self.path = outside / "records"
        self.path.touch()
        self.path.chmod(0o666)

    def of(self, event: str, job: str | None = None) -> list[Record]:
        """Return the records of an event in their order, by default for all jobs."""
        found = []
        complete_lines = self.path.read_text().split("\n")[:-1]
        for line in complete_lines:
            kind, name, number, attempt, machine, time_s = line.split()
            if kind == event and job in (None, name):
                found.append(Record(name, int(number), int(attempt), machine, float(time_s)))
        return found

    def wait_for(self, event: str, job: str, count: int = 1, within_s: float = 60) -> Record:
        """Wait until a job has recorded the event `count` times, and return that record."""
        has_happened = eventually(lambda: len(self.of(event, job)) >= count, within_s)
        assert has_happened, f"{job} has not recorded {event} {count} times: {self.of(event, job)}"
        return self.of(event, job)[count - 1]

    def open_gate(self) -> None:
        self.path.with_name("gate").touch()
