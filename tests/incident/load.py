"""Work that runs throughout the drill, and records each start outside of the cluster."""

from collections import Counter
from pathlib import Path
from typing import Final

from tests.incident.conditions import wait_until
from tests.incident.machines import SHARED, Machine

INSTANCES: Final = 3
"""The number of instances of the service, and of running instances of the batch job."""


class Load:
    """The service `web`, and the job `batch`, which starts a few short instances each second."""

    def __init__(self, shared: Path) -> None:
        self._shared = shared
        self._service_starts = INSTANCES
        self._repeats = 0

    def submit(self, machine: Machine) -> None:
        for name, options, seconds in (
            ("web", f"--service --count {INSTANCES}", 100_000),
            ("batch", f"--count 100000 --max-parallel {INSTANCES} --strategy spread", 1),
        ):
            (self._shared / name).touch()
            (self._shared / name).chmod(0o666)
            script = f"echo $TRIMAST_TASK_NUMBER >>{SHARED}/{name}; exec sleep {seconds}"
            machine.run(f"trimast submit --name {name} {options} -- sh -c '{script}'")

    def starts(self, name: str) -> list[int]:
        return [int(each) for each in (self._shared / name).read_text().split()]

    def wait_for_progress(self) -> None:
        goal = max(self.starts("batch"), default=0) + INSTANCES
        wait_until(lambda: max(self.starts("batch"), default=0) > goal, "the batch job advances")

    def check(self, *, restarts: int, moves_max: int, repeats_max: int) -> None:
        """Check that no instance was skipped, and how many ran again since the last check.

        Args:
            restarts: of instances of the service.
            moves_max: of instances of the service, which spreads again after an outage.
            repeats_max: of instances of the batch job.
        """
        self.wait_for_progress()
        wanted = set(range(max(self.starts("batch"))))
        wait_until(lambda: wanted <= set(self.starts("batch")), "no instance is missing")
        repeats = sum(count - 1 for count in Counter(self.starts("batch")).values())
        assert repeats - self._repeats <= repeats_max
        self._repeats = repeats
        self._service_starts += restarts
        wait_until(lambda: len(self.starts("web")) >= self._service_starts, "the service runs")
        service_starts = len(self.starts("web"))
        assert service_starts - self._service_starts <= moves_max
        self._service_starts = service_starts


def count_service_instances(agent: Machine) -> int:
    return agent.read("cat /proc/[0-9]*/cmdline || true").count("sleep\0" + "100000\0")
