"""The records of drills."""

from trimast.model.canary import Damage
from trimast.model.drills import DrillKind, DrillStage
from trimast.model.ids import JobName
from trimast.model.value import Value


class DrillPlan(Value):
    """The parameters of a drill.

    Attributes:
        duration_s: How long the fault lasts, or 0 for a kill.
        canary: The name of the job that runs throughout the drill.
        tasks: The number of instances of each canary job.
        due_ms: The wall clock time of a scheduled drill, or 0 for an operator's.
    """

    kind: DrillKind
    duration_s: int
    canary: JobName
    tasks: int
    role: str = ""
    due_ms: int = 0

    @property
    def short_canary(self) -> JobName:
        """The name of the job that is starting when the fault happens."""
        return JobName(f"{self.canary}-0")


class DrillResult(Value):
    """The verdict on a drill. See `DrillRow` for the fields."""

    stage: DrillStage
    detail: str = ""
    damage: Damage = Damage()
    elected_ms: int = 0
    committed_ms: int = 0
    recovery_ms: int = 0


class DrillRecord(Value):
    """A drill, with all that a later leader needs to judge it.

    Attributes:
        index: The log index at which it began, which is its id.
        epoch: The epoch of the leader that it hits.
        by, is_enrolled: The user whose canary jobs it runs; see `Entry`.
        fault_clock_ms: The cluster time of the fault, or 0 before it.
        starts: The ids that each instance of the long canary had written before the fault. They are
            kept only until the verdict.
    """

    plan: DrillPlan
    index: int
    epoch: int
    began_at_ms: int
    by: str
    is_enrolled: bool
    result: DrillResult = DrillResult(DrillStage.PREPARING)
    target: str = ""
    fault_clock_ms: int = 0
    starts: tuple[tuple[str, ...], ...] = ()
    ended_at_ms: int | None = None


class DrillHistory(Value):
    """The latest drills, and the state of their schedule.

    Attributes:
        records: The latest drills, oldest first. Only the last one can be open.
        proven: The last drill that has passed.
        failed: The last failed drill, until an operator acknowledges it.
        scheduled_at_ms: The wall clock time at which the schedule was last set or resumed.
    """

    records: tuple[DrillRecord, ...] = ()
    proven: DrillRecord | None = None
    failed: DrillRecord | None = None
    scheduled_at_ms: int = 0

    @property
    def open(self) -> DrillRecord | None:
        """The drill that is in progress, if any."""
        if self.records and self.records[-1].result.stage.is_open:
            return self.records[-1]
        return None

    def is_canary(self, name: JobName) -> bool:
        """Return whether a job is a canary of the latest drill, which must not displace work."""
        if not self.records:
            return False
        plan = self.records[-1].plan
        return name in (plan.canary, plan.short_canary)
