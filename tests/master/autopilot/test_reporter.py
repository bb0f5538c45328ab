"""The events and metrics of the autopilot."""

from prometheus_client import CollectorRegistry

from trimast.master.autopilot.policy import Change, Wait
from trimast.master.autopilot.reporter import WAIT_MIN_S, AutopilotReporter
from trimast.master.registry.cluster.autopilot import RecordAutopilotDecision
from trimast.model.autopilot import Action, WaitReason
from trimast.replication.membership import ChangeRefusalCause, ChangeRefused


def test_each_lasting_reason_for_waiting_is_one_event() -> None:
    events: list[RecordAutopilotDecision] = []
    reporter = AutopilotReporter(events.append, lambda: None)
    for number, reason in enumerate(WaitReason):
        reporter.on_decision(Wait(WaitReason.NO_SPARE, "only for a moment"), 10 * number)
        for step in range(4):
            reporter.on_decision(Wait(reason, ""), 10 * number + step * WAIT_MIN_S)
    assert [event.state for event in events] == list(WaitReason)


def test_each_attempt_is_reported_and_a_follower_keeps_only_the_counters() -> None:
    events: list[RecordAutopilotDecision] = []
    reporter = AutopilotReporter(events.append, lambda: None)
    metrics = CollectorRegistry()
    metrics.register(reporter)
    swap = Change(Action.SWAP, "swap m1 for m4")
    for _ in range(2):
        reporter.on_decision(swap, 0)
        reporter.on_outcome(swap, ChangeRefused(ChangeRefusalCause.UNREADY, "m4 is behind"))
    details = ["swap m1 for m4", "could not swap m1 for m4: m4 is behind"]
    assert [event.detail for event in events] == 2 * details
    counter = "trimast_master_autopilot_changes_total"
    assert metrics.get_sample_value(counter, {"action": "swap", "result": "refused"}) == 2
    assert {sample.name for family in metrics.collect() for sample in family.samples} == {counter}
