"""A successor starts only when the lease of the attempt on an absent agent has surely expired."""

import random
from dataclasses import replace

import pytest

from tests.harness.leader.training import A1, A2, JOB, Training
from tests.simulation.seeds import with_long
from trimast.master.leader.scheduler.leases import can_renew, still_counts
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import JobAction
from trimast.master.registry.jobs.records import StopReason
from trimast.model.agent_link import MachineReport, Pong, Stall
from trimast.model.ids import TaskId
from trimast.model.jobs.choices import SHARED_DIRECTORY_VARIABLE
from trimast.model.jobs.leases import LEASE_MS, needs_lease
from trimast.model.jobs.parser import job_from_fields

FIRST = TaskId("job.0.0")


@pytest.mark.parametrize(
    ("fields", "is_leased"),
    [
        ({}, False),
        ({"cwd": "sub", "output": "out.txt"}, False),
        ({"output": "/dev/null"}, False),
        ({"cwd": "/data"}, True),
        ({"output": "/data/out"}, True),
        ({"error": "/data/err"}, True),
        ({"env": {SHARED_DIRECTORY_VARIABLE: "1"}}, True),
        ({"image": "alpine", "cwd": "/app"}, False),
        ({"image": "alpine", "volumes": ["/data:/data"]}, True),
        ({"image": "alpine", "volumes": ["/data:/data:ro"]}, False),
        ({"cwd": "/data", "service": True}, False),
        ({"cwd": "/data", "at_most_once": True}, False),
        ({"cwd": "/data", "lost_after": "never"}, False),
    ],
)
def test_only_jobs_that_may_get_two_writers_need_a_lease(fields, is_leased: bool) -> None:
    job = job_from_fields({"name": "j", "command": ["true"], **fields})
    assert needs_lease(job, has_shared_mounts=False) is is_leased


@pytest.mark.parametrize(
    ("fields", "is_leased"),
    [
        ({}, True),
        ({"image": "alpine"}, False),
        ({"service": True}, False),
        ({"at_most_once": True}, False),
        ({"lost_after": "never"}, False),
    ],
)
def test_a_shared_mount_is_a_reason_for_a_lease(fields, is_leased: bool) -> None:
    job = job_from_fields({"name": "j", "command": ["true"], **fields})
    assert needs_lease(job, has_shared_mounts=True) is is_leased


@pytest.mark.parametrize("is_shared", [False, True])
def test_the_start_of_an_attempt_records_the_mounts_of_its_agent(is_shared: bool) -> None:
    training = Training()
    training.order(JOB, JobAction.HOLD)
    training.connect(A1)
    link_id = training.leader.state.agents.link_of[A1].link_id
    training.feed(Pong(link_id, machine=MachineReport(has_shared_mounts=is_shared)))
    training.order(JOB, JobAction.RELEASE)
    assert training.started[0].needs_lease is is_shared
    training.connect(A2)
    training.disconnect(A1)
    training.change_leader()  # Only the registry knows about the mounts now.
    advance(training, 110)
    assert has_successor(training) is not is_shared
    advance(training, 30)
    assert has_successor(training)


def start_writer(**fields) -> Training:
    training = Training(A1, cwd="/data", **fields)
    training.connect(A2)
    return training


def is_renewed(training: Training) -> bool:
    state = training.leader.state
    fence = training.started[0].fence
    return can_renew(state, A1) and still_counts(state.registry, A1, FIRST, fence)


def has_successor(training: Training) -> bool:
    return any(run.task.task_id == "job.0.1" for run in training.started)


def advance(training: Training, seconds: int) -> None:
    for _ in range(seconds):
        training.wait(1_000)


@pytest.mark.parametrize("seed", with_long(range(60), 6))
def test_no_successor_starts_within_a_lease_that_any_leader_has_granted(seed: int) -> None:
    chance = random.Random(seed)
    training = start_writer(gang=chance.random() < 0.3)
    assert training.started[0].needs_lease
    granted_ms = training.now_ms
    for _ in range(12):
        link = training.leader.state.agents.link_of.get(A1)
        match chance.choice(["cut", "cut", "stall", "return", "failover", "move"]):
            case "cut" if link:
                training.disconnect(A1)
            case "stall" if link:
                training.feed(Stall(link.link_id, "its disk hangs"))
            case "return":
                training.connect(A1)
            case "failover":
                training.change_leader()
            case "move":
                training.stop()
            case _:
                pass
        for _ in range(chance.choice([1, 40, 130])):
            if is_renewed(training):
                assert not has_successor(training)
                granted_ms = training.now_ms
            training.wait(1_000)
            if has_successor(training):
                assert training.now_ms > granted_ms + LEASE_MS


def test_an_attempt_without_a_successor_gets_its_lease_back() -> None:
    training = Training(A1, cwd="/data")
    training.disconnect(A1)
    advance(training, 200)
    assert not is_renewed(training)
    training.connect(A1)
    assert is_renewed(training)


def test_a_successor_starts_after_one_lease_and_the_attempt_then_gets_no_renewal() -> None:
    training = start_writer()
    training.disconnect(A1)
    advance(training, 125)
    assert not has_successor(training)
    advance(training, 4)
    assert has_successor(training)
    training.connect(A1)
    assert can_renew(training.leader.state, A1)
    assert not is_renewed(training)


@pytest.mark.parametrize("cause", ["removal", "local cluster"])
def test_nobody_waits_for_a_lease_that_cannot_matter(cause: str) -> None:
    training = start_writer()
    if cause == "local cluster":
        state = training.leader.state
        state.shared.settings = replace(state.settings, is_local=True)
    training.disconnect(A1)
    advance(training, 6)
    if cause == "removal":
        training.decide(RemoveAgent(A1))
        advance(training, 3)
    assert has_successor(training)


def test_a_move_starts_no_second_writer_beside_one_without_a_lease():
    training = start_writer(lost_after="never")
    training.disconnect(A1)
    training.decide(StopInstances("job", (0,), StopReason.MOVED))
    training.wait(3 * LEASE_MS)
    assert training.all_running == [FIRST]
