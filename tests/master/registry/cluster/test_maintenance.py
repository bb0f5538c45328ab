"""The schedule of maintenance, and machines that are down."""

from tests.harness.registry.story import Story
from trimast.master.registry.cluster.maintenance import ScheduleMaintenance, SetMachineMode
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import MachineId, MachineRecord
from trimast.model.refusal import RefusalReason

HERE, THERE = MachineId("here", "10.0.0.1"), MachineId("there")
SCHEDULE = ScheduleMaintenance((MachineRecord(THERE, 0, 5, 6), MachineRecord(HERE, 1, 5)))


def invalid(why: str) -> Outcome:
    return refused(RefusalReason.INVALID, why)


def test_machines_are_down_from_the_order_to_the_next() -> None:
    story = Story()
    assert story.decide(SCHEDULE) == APPLIED
    assert tuple(story.state.machines.values()) == SCHEDULE.machines
    assert story.decide(SetMachineMode((HERE,), True)) == APPLIED
    assert story.state.machines[HERE].is_down
    assert story.decide(SetMachineMode((HERE,), False)) == APPLIED
    assert list(story.state.machines) == [THERE]


def test_a_new_schedule_leaves_machines_down() -> None:
    story = Story()
    story.decide(SCHEDULE)
    story.decide(SetMachineMode((HERE,), True))
    why = f"Machine '{HERE}' is deactivated and cannot be removed from the schedule"
    assert story.decide(ScheduleMaintenance(())) == invalid(why)
    assert story.decide(ScheduleMaintenance(SCHEDULE.machines[1:])) == APPLIED
    assert story.state.machines == {HERE: MachineRecord(HERE, 1, 5, is_down=True)}


def test_orders_for_machines_in_another_mode_change_nothing() -> None:
    story = Story()
    story.decide(SCHEDULE)
    unplanned = SetMachineMode((THERE, MachineId("other")), True)
    why = """Machine '{"hostname":"other"}' is not part of a maintenance schedule"""
    assert story.decide(unplanned) == invalid(why)
    why = f"Machine '{HERE}' is not in DOWN mode and cannot be brought up"
    assert story.decide(SetMachineMode((HERE,), False)) == invalid(why)
    assert tuple(story.state.machines.values()) == SCHEDULE.machines
