"""Drills are due by their schedule, which their verdicts stop and resume."""

import pytest
from msgspec.structs import replace

from trimast.master.registry.cluster.drill_records import DrillPlan, DrillResult
from trimast.master.registry.cluster.drills import (
    AcknowledgeDrill,
    FinishDrill,
    RecordDrillFault,
    StartDrill,
)
from trimast.master.registry.cluster.restore import begin_restored_cluster
from trimast.master.registry.command import Commit
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.drills import (
    LATE_MAX_MS,
    OVERDUE_AFTER_MS,
    find_due_ms,
    order_kinds,
    summarize_drills,
)
from trimast.model.drills import DrillKind, DrillStage, parse_drill_schedule
from trimast.model.ids import JobName
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import Refused
from trimast.model.units import DAY_MS

DAILY = parse_drill_schedule("0 0 * * *")
assert DAILY is not None
SCHEDULE = DAILY
DAY_1, DAY_2, DAY_3 = (day * DAY_MS for day in (20_001, 20_002, 20_003))
PLAN = DrillPlan(DrillKind.KILL, 0, JobName("drill-1"), 6)


@pytest.fixture
def state() -> RegistryState:
    state = RegistryState()
    state.drills = replace(state.drills, scheduled_at_ms=DAY_1 - 1)
    return state


def drill(state: RegistryState, at_ms: int, stage: DrillStage) -> None:
    commit = Commit(at_ms, at_ms, "")
    StartDrill(replace(PLAN, due_ms=at_ms)).apply(state, commit)
    FinishDrill(at_ms, DrillResult(stage)).apply(state, commit)


def test_a_drill_is_due_once_and_a_missed_one_is_not_made_up(state: RegistryState) -> None:
    assert find_due_ms(state.drills, SCHEDULE, DAY_1 - 1) is None
    assert find_due_ms(state.drills, SCHEDULE, DAY_1 + 500) == DAY_1
    assert find_due_ms(state.drills, SCHEDULE, DAY_1 + LATE_MAX_MS + 1_000) is None
    drill(state, DAY_1, DrillStage.SKIPPED)
    assert find_due_ms(state.drills, SCHEDULE, DAY_1 + 900) is None
    assert find_due_ms(state.drills, SCHEDULE, DAY_2) == DAY_2


def test_a_drill_is_overdue_until_one_passes(state: RegistryState) -> None:
    drill(state, DAY_1, DrillStage.SKIPPED)
    assert not summarize_drills(state, SCHEDULE, DAY_1 + OVERDUE_AFTER_MS).is_overdue
    assert summarize_drills(state, SCHEDULE, DAY_2).is_overdue
    assert not summarize_drills(state, None, DAY_2).is_overdue
    drill(state, DAY_2, DrillStage.PASSED)
    assert not summarize_drills(state, SCHEDULE, DAY_3).is_overdue


def test_a_failure_stops_the_schedule_until_it_is_acknowledged(state: RegistryState) -> None:
    drill(state, DAY_1, DrillStage.FAILED)
    assert find_due_ms(state.drills, SCHEDULE, DAY_2) is None
    AcknowledgeDrill().apply(state, Commit(DAY_2, DAY_2 + 1, "otto"))
    assert find_due_ms(state.drills, SCHEDULE, DAY_2 + 2) is None
    assert not summarize_drills(state, SCHEDULE, DAY_3).is_overdue
    assert find_due_ms(state.drills, SCHEDULE, DAY_3) == DAY_3


def test_the_kinds_take_turns_and_a_skipped_one_keeps_its_turn(state: RegistryState) -> None:
    kinds = [DrillKind.KILL, DrillKind.ISOLATE]
    drill(state, DAY_1, DrillStage.SKIPPED)
    assert order_kinds(state.drills, kinds) == kinds
    drill(state, DAY_2, DrillStage.PASSED)
    assert order_kinds(state.drills, kinds) == kinds[::-1]


def test_an_open_drill_excludes_others_and_belongs_to_its_leader(state: RegistryState) -> None:
    commit = Commit(7, DAY_1, "otto")
    StartDrill(PLAN).apply(state, commit)
    assert isinstance(StartDrill(PLAN).apply(state, commit), Refused)
    state.epoch += 1
    assert isinstance(RecordDrillFault(7, ()).apply(state, commit), Refused)
    [restored] = begin_restored_cluster(capture(state), DAY_2).drills.records
    assert restored.result.stage is DrillStage.SKIPPED


@pytest.mark.parametrize(
    "setting",
    [
        {"drill_schedule": "weekly"},
        {"drill_schedule": "0 0 31 2 *"},
        {"drill_schedule": "CRON_TZ=Nowhere/Land 0 10 * * TUE"},
        {"drill_kinds": "kill-agent"},
        {"drill_kinds": ","},
    ],
)
def test_a_schedule_that_cannot_work_is_refused(setting) -> None:
    ClusterPolicy(drill_schedule="CRON_TZ=Europe/Berlin 0 10 * * TUE").check()
    with pytest.raises(ValueError, match=next(iter(setting))):
        ClusterPolicy(**setting).check()
