"""Leadership starts with a committed epoch, and ends when its outcome is in doubt."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from tests.harness.leader.led_cluster import (
    FRAMEWORK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_task,
)
from tests.harness.replication.in_memory import InMemoryLog
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.master.leader.dispatch import Leader
from trimast.master.leader.effects import LeaderEffect, RespondToOperator, propose
from trimast.master.leader.events import (
    CommandDecided,
    CommandRequested,
    DeadlinePassed,
    LeaderEvent,
    OffersRevived,
)
from trimast.master.leader.scheduler.memory.queue import QueuePolicy
from trimast.master.leader.settings import LeaderSettings
from trimast.master.leader.timers import RULES_AGAIN_MS
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Command
from trimast.master.registry.epochs import ConfirmQuorum, RecordInternalError
from trimast.master.registry.frameworks.tasks import AcknowledgeStatusUpdate, LaunchTask
from trimast.master.registry.job_commands.submission import SubmitJob
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.server import cluster_clock
from trimast.master.server.leadership import Leadership, RefusedRequests, TimedAllocation
from trimast.master.server.registry_log import RegistryLog
from trimast.model.access import TokenRecord
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, MasterId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import COMMAND_VERSION, OLDEST_DATA_VERSION, FeatureGate
from trimast.process.clock import wall_ms


class EffectHandler:
    def __init__(self) -> None:
        self.performed: list[LeaderEffect] = []
        self.commands: list[Command] = []
        self.closings = 0

    def perform(self, effect: LeaderEffect) -> None:
        self.performed.append(effect)

    def decided(self, command: Command, outcome: Outcome) -> None:
        self.commands.append(command)

    def close_all(self) -> None:
        self.closings += 1


class OneMaster:
    def __init__(self) -> None:
        self.pending: deque[Callable[[], None]] = deque()
        self.registry_log = RegistryLog()
        self.handler = EffectHandler()
        self.metrics = MasterMetrics(CollectorRegistry(), self.registry_log.state)
        self.leadership = Leadership(
            MasterId("m1"), "c", self.registry_log, LeaderSettings(), self.metrics
        )
        self.recorded: list[tuple[RecordInternalError, int]] = []

        def record(error: RecordInternalError, at_ms: int) -> None:
            self.recorded.append((error, at_ms))
            self.leadership.refused_requests.add(error, at_ms)

        self.registry_log.request_failed = record
        self.log = InMemoryLog(
            self.registry_log,
            self.leadership,
            later=self.pending.append,
            replica_id="m1",
            command_version=COMMAND_VERSION,
        )
        self.leadership.begin(self.log, self.handler)

    def run_pending(self) -> None:
        while self.pending:
            self.pending.popleft()()

    def lead(self) -> None:
        self.log.gain_leadership()
        self.run_pending()

    def epoch_led(self) -> int | None:
        leader = self.leadership.leader
        return leader.state.epoch if leader is not None else None

    def ask(self, request: int) -> None:
        assert self.leadership.leader is not None
        self.leadership.leader.submit(CommandRequested(request, ConfirmQuorum()))


def story(tell: Callable[[OneMaster], None]) -> None:
    async def run_story() -> None:
        tell(OneMaster())

    run_in_virtual_time(run_story())


def test_leadership_begins_once_its_epoch_is_committed() -> None:
    def tell(master: OneMaster) -> None:
        master.log.hold()
        master.lead()
        assert master.epoch_led() is None
        master.log.release()
        master.run_pending()
        assert master.epoch_led() == 1
        assert master.registry_log.state.leader_id == "m1"

    story(tell)


def test_the_leader_receives_the_outcome_of_its_commands() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        master.ask(7)
        assert master.handler.performed == []
        master.run_pending()
        assert master.handler.performed == [RespondToOperator(7, APPLIED, index=5)]

    story(tell)


def test_lost_leadership_disconnects_all_clients() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        leader = master.leadership.leader
        assert leader is not None
        master.log.hold()
        master.ask(1)
        master.log.lose_leadership(commit_open=True)
        assert master.epoch_led() is None
        assert master.handler.closings == 1
        # The decisions of an earlier leader are ignored, and a late request does not hang.
        leader.submit(CommandRequested(2, ConfirmQuorum()))
        master.run_pending()
        refusal = Refused(RefusalReason.STALE_EPOCH, "the leader has changed")
        assert master.handler.performed == [RespondToOperator(2, refusal, 0)]

    story(tell)


@pytest.mark.parametrize("event", ["epoch_not_committed", "outcome_unknown"])
@pytest.mark.parametrize(("keeps_leading", "level"), [(True, "warning"), (False, "info")])
def test_an_unfinished_write_is_a_warning_only_if_the_master_still_leads(
    event: str, keeps_leading: bool, level: str
) -> None:
    def tell(master: OneMaster) -> None:
        master.log.gain_leadership()
        if event == "outcome_unknown":
            master.run_pending()
            master.ask(1)
        with capture_logs() as lines:
            if keeps_leading:
                master.log.drop_next_outcome()
            else:
                master.log.lose_leadership()
            master.run_pending()
        assert [line["log_level"] for line in lines if line["event"] == event] == [level]

    story(tell)


def test_a_write_during_a_transfer_is_left_to_the_next_leader_and_not_refused() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        master.ask(1)
        master.log.lose_leadership(refuse_open=True)
        master.run_pending()
        assert master.handler.performed == []
        assert master.handler.closings == 1

    story(tell)


def test_an_unknown_outcome_starts_a_new_epoch() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        master.log.drop_next_outcome()
        master.ask(1)
        master.run_pending()
        assert master.handler.closings == 1
        assert master.epoch_led() == 2

    story(tell)


def test_a_reelected_master_starts_a_new_epoch() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        master.log.lose_leadership()
        master.lead()
        assert master.registry_log.state.epoch == 2
        assert master.metrics.takeovers._value.get() == 2

    story(tell)


def test_leadership_lost_before_the_epoch_is_committed_has_no_effect() -> None:
    def tell(master: OneMaster) -> None:
        master.log.hold()
        master.lead()
        master.log.lose_leadership(commit_open=True)
        master.run_pending()
        assert master.epoch_led() is None
        assert master.handler.closings == 0

    story(tell)


def test_a_command_that_a_master_does_not_know_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DrainAgent, "SINCE", 5)

    def tell(master: OneMaster) -> None:
        master.log.command_versions["m2"] = 4
        master.log.command_versions["m1"] = 5
        master.lead()
        index = master.log.status().last_index
        leader = master.leadership.leader
        assert leader is not None
        leader.submit(CommandRequested(1, DrainAgent(AgentId("a"), None)))
        master.run_pending()
        why = (
            f"cannot {DrainAgent(AgentId('a'), None)}: master m2 runs a release that does not "
            "support it; upgrade that master first"
        )
        unknown = refused(RefusalReason.MASTER_OUTDATED, why)
        assert master.handler.performed == [RespondToOperator(1, unknown, index=0)]
        assert master.log.status().last_index == index

    story(tell)


def test_a_job_that_needs_compression_is_refused_with_the_upgrade_step() -> None:
    job = job_from_fields({"name": "job", "command": "true", "items": ["x" * 20_000] * 100})

    def tell(master: OneMaster) -> None:
        master.log.command_versions["m2"] = FeatureGate.LARGE_JOBS - 1
        master.lead()
        leader = master.leadership.leader
        assert leader is not None
        leader.submit(CommandRequested(1, SubmitJob(job)))
        master.run_pending()
        why = "the job is too large until all masters are upgraded; wait, or split the job"
        outdated = refused(RefusalReason.MASTER_OUTDATED, why)
        assert master.handler.performed == [RespondToOperator(1, outdated, index=0)]

    story(tell)


def test_a_new_cluster_has_the_oldest_rules_and_an_id_before_its_leader_takes_over() -> None:
    def tell(master: OneMaster) -> None:
        master.log.command_versions["m2"] = None
        master.lead()
        registry = master.registry_log.state
        assert registry.rules_version == OLDEST_DATA_VERSION
        assert registry.identity.uuid

    story(tell)


def test_a_rolling_upgrade_adopts_new_rules_after_the_last_master(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    async def upgrade() -> None:
        now_s = asyncio.get_running_loop().time
        monkeypatch.setattr(
            "trimast.master.server.leadership.monotonic_ms", lambda: round(now_s() * 1000)
        )
        master = OneMaster()
        state = master.registry_log.state

        async def run_with(**versions: int | None) -> None:
            master.log.command_versions.update(versions)
            for _ in range(3):
                await asyncio.sleep(RULES_AGAIN_MS / 1000)
                master.run_pending()

        master.lead()
        for version_of_m3 in (3, None):
            await run_with(m1=COMMAND_VERSION, m2=COMMAND_VERSION, m3=version_of_m3)
            assert (state.rules_version, state.command_version) == (3, 3)
        await run_with(m3=COMMAND_VERSION)
        assert state.rules_version == state.command_version == COMMAND_VERSION

    run_in_virtual_time(upgrade())


def test_a_command_is_proposed_without_asking_once_its_version_is_in_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(DrainAgent, "SINCE", 5)

    def tell(master: OneMaster) -> None:
        master.log.command_versions.update(m1=5, m2=5)
        master.lead()
        leader = master.leadership.leader
        assert leader is not None
        leader.submit(CommandRequested(1, DrainAgent(AgentId("a"), None)))
        master.run_pending()
        assert master.registry_log.state.command_version == 5
        master.log.command_versions["m2"] = None
        leader.submit(CommandRequested(2, DrainAgent(AgentId("a"), None)))
        master.run_pending()
        responses = [
            each for each in master.handler.performed if isinstance(each, RespondToOperator)
        ]
        assert all(response.index for response in responses)
        assert len(responses) == 2

    story(tell)


def fail_once(patch: pytest.MonkeyPatch, raised_by: type[LeaderEvent]) -> None:
    """Make the core raise for the next event of this type."""
    handle = Leader.handle
    left = [raised_by]

    def careless(leader: Leader, event: LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        if left and isinstance(event, left[0]):
            left.clear()
            raise KeyError("a bug")
        return handle(leader, event, now_ms)

    patch.setattr(Leader, "handle", careless)


def test_a_request_that_makes_the_core_raise_gets_one_error_response(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        fail_once(monkeypatch, CommandRequested)
        master.ask(1)
        [response] = master.handler.performed
        assert isinstance(response, RespondToOperator)
        assert isinstance(response.outcome, Refused)
        assert response.outcome.reason is RefusalReason.INTERNAL_ERROR
        assert "internal error of m1, and nothing was done" in response.outcome.detail
        master.run_pending()
        # The same master leads again, with a new core.
        assert (master.epoch_led(), master.handler.closings) == (2, 1)
        master.handler.performed.clear()
        leader = master.leadership.leader
        assert leader is not None
        leader.submit(CommandRequested(2, DrainAgent(AgentId("a"), None)))
        master.run_pending()
        response = master.handler.performed[-1]
        assert isinstance(response, RespondToOperator)
        assert (response.request, response.index > 0) == (2, True)

    story(tell)


def test_a_request_that_has_failed_is_refused_by_all_masters(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        fail_once(monkeypatch, CommandRequested)
        master.ask(1)
        master.run_pending()
        other = RefusedRequests(wall_ms)
        for record, at_ms in master.recorded:
            other.add(record, at_ms)
        for refused_requests in (master.leadership.refused_requests, other):
            why = refused_requests.validate_event(CommandRequested(7, ConfirmQuorum()))
            assert why is not None
            assert "the same request caused an internal error of m1" in why
            harmless = CommandRequested(7, DrainAgent(AgentId("a"), None))
            assert refused_requests.validate_event(harmless) is None
        master.handler.performed.clear()
        master.ask(2)
        [response] = master.handler.performed
        assert isinstance(response, RespondToOperator)
        assert isinstance(response.outcome, Refused)
        assert response.outcome.reason is RefusalReason.INTERNAL_ERROR
        assert master.epoch_led() == 2, "the request was not handled again"

    story(tell)


def test_the_client_of_a_committed_command_gets_its_outcome_even_if_the_core_raises(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        fail_once(monkeypatch, CommandDecided)
        master.ask(1)
        master.run_pending()
        assert master.handler.performed[0] == RespondToOperator(1, APPLIED, index=5)
        assert master.epoch_led() == 2

    story(tell)


def test_a_command_that_cannot_be_written_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        leader = master.leadership.leader
        assert leader is not None
        leader.submit(CommandRequested(1, DrainAgent(AgentId("caf\udce9"), None)))
        master.run_pending()
        why = "DrainAgent cannot be written to the log: agent_id is not valid UTF-8"
        assert master.handler.performed == [
            RespondToOperator(1, refused(RefusalReason.INVALID, why), index=0)
        ]
        assert master.epoch_led() == 1

    story(tell)


def test_a_leader_that_fails_again_without_a_request_does_without_jobs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        for epoch, places_jobs in ((1, True), (2, True), (3, False)):
            leader = master.leadership.leader
            assert leader is not None
            assert (leader.state.epoch, leader.state.settings.place_jobs) == (epoch, places_jobs)
            if places_jobs:
                fail_once(monkeypatch, DeadlinePassed)
                leader.submit(DeadlinePassed())
                master.run_pending()

    story(tell)


def test_the_leader_obeys_a_changed_policy_and_begins_an_epoch_only_if_it_must() -> None:
    async def tell(master: OneMaster) -> None:
        master.lead()
        for policy, epoch, order in (
            (ClusterPolicy(jobs_max=7), 1, QueuePolicy.SHARE),
            (ClusterPolicy(jobs_max=8, job_order="age"), 2, QueuePolicy.AGE),
        ):
            master.leadership.obey(policy)
            await asyncio.sleep(0)
            master.run_pending()
            assert master.leadership.leader is not None
            state = master.leadership.leader.state
            assert (state.epoch, state.jobs.queue.ordering) == (epoch, order)
            assert state.settings.jobs_max == policy.jobs_max

    asyncio.run(tell(OneMaster()))


def test_the_epoch_continues_when_the_clock_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    true_ns = time.time_ns

    async def story() -> None:
        master = OneMaster()
        master.lead()
        for ahead_s in (30, 86_400, 0):
            monkeypatch.setattr(time, "time_ns", lambda by_s=ahead_s: true_ns() + by_s * 10**9)
            master.ask(1)
            await asyncio.sleep(0)
            master.run_pending()
            assert master.epoch_led() == 1

    run_in_virtual_time(story())


def test_allocations_are_measured_and_other_iterations_are_not() -> None:
    cluster = a_cluster_with_agent_and_framework()
    took_s: list[float] = []
    leader = TimedAllocation(cluster.leader, took_s.append)
    leader.handle(OffersRevived(STREAM), cluster.now_ms)
    assert took_s == []
    deadline_ms = leader.next_deadline_ms()
    assert deadline_ms is not None
    assert leader.handle(DeadlinePassed(), deadline_ms + 100) != []
    assert [duration_s >= 0 for duration_s in took_s] == [True]


@pytest.mark.parametrize("first_attempt", ["none", "lost", "committed"])
def test_a_token_does_not_outlast_a_power_cut_of_all_masters(
    first_attempt: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    true_ns = time.time_ns

    def tell(master: OneMaster) -> None:
        registry = master.registry_log.state
        clock = master.registry_log.clock
        registry.rules_version = COMMAND_VERSION
        for hours in (1, 3):
            token = TokenRecord(b"%d" % hours, IdentityKind.AGENT, "", 1, hours * 3_600_000)
            registry.access.tokens[token.digest] = token
        clock.save(tmp_path)
        monkeypatch.setattr(cluster_clock, "read_boot_id", lambda: "another")
        monkeypatch.setattr(time, "time_ns", lambda: true_ns() + 7_200 * 10**9)
        clock.load(tmp_path)
        if first_attempt != "none":
            master.log.gain_leadership()
            while master.epoch_led() is None:
                master.pending.popleft()()
            master.log.lose_leadership(commit_open=first_attempt == "committed")
        master.lead()
        tokens = registry.access.tokens.values()
        assert [token.ends_at_ms > clock.read() for token in tokens] == [False, True]

    story(tell)


def is_proposed_at_once(master: OneMaster, command: Command, correlation_id: int = 0) -> bool:
    assert master.leadership.leader is not None
    master.leadership._perform(propose(master.leadership.leader.state, command, 0, correlation_id))
    return bool(master.pending)


def test_the_launch_of_a_waiting_accept_is_proposed_despite_the_pause() -> None:
    async def tell() -> None:
        master = OneMaster()
        master.lead()
        master.ask(1)
        master.run_pending()
        await asyncio.sleep(0)  # The pause after that proposal begins.
        launch = LaunchTask(FRAMEWORK, a_task())
        assert not is_proposed_at_once(master, launch)
        assert is_proposed_at_once(master, launch, correlation_id=1)

    run_in_virtual_time(tell())


def test_an_acknowledgement_is_committed_with_the_next_command() -> None:
    def tell(master: OneMaster) -> None:
        master.lead()
        acknowledgement = AcknowledgeStatusUpdate(FRAMEWORK, TASK, b"uuid")
        assert not is_proposed_at_once(master, acknowledgement)
        master.ask(1)
        master.run_pending()
        assert master.handler.commands == [acknowledgement, ConfirmQuorum()]

    story(tell)
