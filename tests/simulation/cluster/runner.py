"""The simulated runner of a range, with its spool."""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from trimast.agent.core.effects import StartProcess
from trimast.agent.core.tasks.task import Settlement
from trimast.model.ids import JOBS, TaskKey
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.jobs.ranges import RANGE_MS, MemberRun, RangeResult

if TYPE_CHECKING:
    from tests.simulation.cluster.processes import Processes


class Runner:
    """Runs the members of one launch.

    Attributes:
        started: The members that have started.
        exit_codes: Those of the members that have exited by themselves.
    """

    def __init__(self, processes: Processes, order: StartProcess) -> None:
        first = InstanceId.parse(order.key.task_id)
        numbers = (first.number, *(follower.number for follower in order.followers))
        self.started: list[TaskKey] = []
        self.exit_codes: dict[TaskKey, int | None] = {}
        self._keys = [TaskKey(JOBS, task_id_of(first.job, n, first.attempt)) for n in numbers]
        self._processes = processes
        self._world = processes.world
        self._order = order
        self._launch = (order.key, order.fence)
        self._began_ms = self._world.now_ms
        self._runs: list[MemberRun] = []
        self._settlement: Settlement | None = None
        self._world.after(self._world.random.randint(5, 40), self._start_next)

    def cut(self) -> Settlement:
        if self._settlement is None:
            heir = None
            if len(self.started) > len(self._runs):
                heir = InstanceId.parse(self.started[-1].task_id).number
            lead_ms = sum(run.run_ms for run in self._runs)
            self._settlement = Settlement(RangeResult(tuple(self._runs), heir, 100), lead_ms)
        return self._settlement

    def _start_next(self) -> None:
        if self._launch not in self._processes.running:
            return
        is_late = self._world.now_ms > self._began_ms + RANGE_MS
        if self._settlement is not None or is_late or len(self.started) == len(self._keys):
            self._processes.end(self._launch, exit_code=0)
            return
        member = replace(self._order, key=self._keys[len(self.started)])
        self.started.append(member.key)
        lasts_ms = self._world.random.randint(10, self._processes.most_ms_of(member))
        self._world.after(lasts_ms, lambda: self._finish(member, lasts_ms))

    def _finish(self, member: StartProcess, lasts_ms: int) -> None:
        if self._launch not in self._processes.running:
            return
        code = self.exit_codes[member.key] = self._processes.exit_code_of(member)
        if code or self._settlement is not None:
            self._processes.end(self._launch, exit_code=code)
            return
        self._runs.append(MemberRun(self._world.now_ms, lasts_ms))
        self._world.after(1, self._start_next)
