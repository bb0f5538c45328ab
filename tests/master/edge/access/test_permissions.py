"""Permissions: the orders that a client may give to the leader."""

import pytest
from msgspec.structs import replace

from master.edge.access.permissions import validate_event_access
from master.leader.events import CommandRequested, LeaderEvent, PauseRequested
from master.registry.access.authority import FinishRotation
from master.registry.access.identities import EnrollIdentity
from master.registry.agents import DrainAgent, RemoveAgent
from master.registry.apply import apply
from master.registry.command import Command, Entry
from master.registry.epochs import ConfirmQuorum
from master.registry.frameworks import AdmitFramework, RemoveFramework
from master.registry.jobs.submitting import ControlJob, JobAction, SubmitJob
from master.registry.roles import RoleChange, SetRoles
from master.registry.state import RegistryState
from master.registry.tasks import RequestKill
from tests.master.led_cluster import FRAMEWORK, FRAMEWORK_INFO, TASK
from tests.master.registry.access.commands import AGENT, FOR_AGENTS
from trimast.edge.access.principal import Principal
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JOBS, JobInfo
from trimast.model.job_text import job_from_fields

JOB = job_from_fields({"name": "web", "command": "serve", "role": "team/a"})
TASK_OF_JOB = type(TASK)("web.0.0")


def a_registry() -> RegistryState:
    """alice has a framework and a job."""
    state = RegistryState()
    info = replace(FRAMEWORK_INFO, principal="alice")
    commands: list[Command] = [AdmitFramework(FRAMEWORK, info), SubmitJob(JOB)]
    for index, command in enumerate(commands, 1):
        apply(state, index, Entry(0, 0, command, "alice"))
    return state


def asked(command: Command) -> LeaderEvent:
    return CommandRequested(1, command)


OF_ALICE = [
    asked(RequestKill(FRAMEWORK, TASK, None)),
    asked(RequestKill(JOBS, TASK_OF_JOB, None)),
    asked(RemoveFramework(FRAMEWORK, None)),
    asked(ControlJob(JobName("web"), JobAction.CANCEL, "")),
    asked(SubmitJob(replace(JOB, count=2))),
    PauseRequested(1, FRAMEWORK, TASK, paused=True),
]


@pytest.mark.parametrize("event", OF_ALICE, ids=str)
def test_developers_control_what_they_have_started(event: LeaderEvent) -> None:
    for name, may in (("alice", True), ("bob", False)):
        developer = Principal(IdentityKind.USER, name, Grant(Level.DEVELOPER))
        assert (validate_event_access(developer, event, a_registry()) is None) == may
    operator = Principal(IdentityKind.USER, "bob", Grant(Level.OPERATOR))
    assert validate_event_access(operator, event, a_registry()) is None


@pytest.mark.parametrize("task_id", ["x", "web.0", "web.a.b"])
def test_a_kill_may_name_a_task_that_cannot_exist(task_id: str) -> None:
    kill = asked(RequestKill(JOBS, type(TASK)(task_id), None))
    operator = Principal(IdentityKind.USER, "bob", Grant(Level.OPERATOR))
    assert validate_event_access(operator, kill, a_registry()) is None


def test_a_task_is_not_killed_if_its_owner_may_not_run_the_next_one() -> None:
    restricted = Principal(IdentityKind.USER, "alice", Grant(Level.DEVELOPER, roles=("team/b",)))
    why = validate_event_access(
        restricted, asked(RequestKill(JOBS, TASK_OF_JOB, None)), a_registry()
    )
    assert why is not None
    assert "team/a" in why
    cancel = asked(ControlJob(JobName("web"), JobAction.CANCEL, ""))
    assert validate_event_access(restricted, cancel, a_registry()) is None


@pytest.mark.parametrize(
    ("command", "least"),
    [
        (SubmitJob(replace(JOB, name=JobName("new"))), Level.DEVELOPER),
        (DrainAgent(AgentId("S1"), None), Level.OPERATOR),
        (RemoveAgent(AgentId("S1")), Level.OPERATOR),
        (ConfirmQuorum(), Level.OPERATOR),
        (SetRoles((RoleChange("eng", 2_000),)), Level.ADMIN),
        (FinishRotation(), Level.ADMIN),
    ],
    ids=str,
)
def test_other_orders_need_a_level(command: Command, least: Level) -> None:
    levels = list(Level)
    for level in levels:
        client = Principal(IdentityKind.USER, "carol", Grant(level))
        may = validate_event_access(client, asked(command), a_registry()) is None
        assert may == (levels.index(level) >= levels.index(least)), level


def test_a_token_is_enough_to_enroll() -> None:
    nobody = Principal(IdentityKind.USER, "", None)
    assert (
        validate_event_access(nobody, asked(EnrollIdentity(FOR_AGENTS.digest, AGENT)), a_registry())
        is None
    )


def test_roles_and_users_of_a_job_can_be_limited() -> None:
    limited = Principal(IdentityKind.USER, "carol", Grant(Level.DEVELOPER, ("team/b",)))
    job: JobInfo = replace(JOB, name=JobName("new"))
    why = validate_event_access(limited, asked(SubmitJob(job)), a_registry())
    assert why == "carol: role 'team/a' is not among the allowed ones: team/b"


def test_a_high_priority_needs_a_permission() -> None:
    urgent = asked(SubmitJob(replace(JOB, name=JobName("urgent"), priority=5)))
    for grant, may in ((Grant(Level.DEVELOPER), False), (Grant(Level.DEVELOPER, (), (), 5), True)):
        developer = Principal(IdentityKind.USER, "alice", grant)
        assert (validate_event_access(developer, urgent, a_registry()) is None) == may
