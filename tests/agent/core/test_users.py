import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    AGENT,
    KEY,
    of_type,
    on_disk,
    run_order,
    said,
    task_info,
    welcomed_agent,
)
from tests.harness.agent.one_executor import INFO
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import RunTasks
from trimast.agent.core.state import AgentRules
from trimast.agent.core.users import EVERY_USER, TaskUsers
from trimast.model.access import AccessRules
from trimast.model.accounts import UnixAccount
from trimast.model.agent_link import RunTask
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

USERS = TaskUsers(("web", "batch"), "web")
TASK = task_info()
ROOT = CommandInfo("true", user="root")
CHECK = Check(Probe(ProbeKind.COMMAND, ROOT))


def test_a_task_that_names_no_user_gets_the_default() -> None:
    run = RunTask(KEY.framework_id, TASK, 7, "")
    assert USERS.with_default(run).user == "web"
    assert USERS.with_default(replace(run, user="batch")).user == "batch"


@pytest.mark.parametrize(
    ("task", "user", "is_refused"),
    [
        (TASK, "web", False),
        (TASK, "root", True),
        (replace(TASK, command=ROOT), "web", True),
        (replace(TASK, command=replace(ROOT, user="batch")), "root", False),
        (replace(TASK, executor=replace(INFO, command=ROOT)), "web", True),
        (replace(TASK, check=CHECK), "web", True),
        (replace(TASK, health_check=HealthCheck(CHECK)), "web", True),
    ],
)
def test_every_command_of_a_task_has_an_allowed_user(
    task: TaskInfo, user: str, is_refused: bool
) -> None:
    run = RunTask(KEY.framework_id, task, 7, user)
    assert EVERY_USER.validate_task(run) is None
    assert ("not run as user 'root'" in (USERS.validate_task(run) or "")) is is_refused


def test_a_task_with_a_forbidden_user_fails_and_the_reason_names_the_remedy() -> None:
    agent = welcomed_agent(AgentRules(task_users=USERS))
    said(agent, run_order())
    assert of_type(on_disk(agent), StartProcess) == []
    task = agent.state.tasks[KEY]
    [update] = task.stream.unacknowledged
    assert (update.state, update.reason) == (TaskState.ERROR, StatusReason.TASK_UNAUTHORIZED)
    assert "user 'user' on this agent: name no user, or one of web, batch" in update.message
    assert "trimast account" in update.message


def test_a_task_with_an_allowed_user_is_started_as_that_user() -> None:
    agent = welcomed_agent(AgentRules(task_users=USERS))
    said(agent, RunTasks((RunTask(KEY.framework_id, TASK, 7, ""),)))
    assert of_type(on_disk(agent), StartProcess) == [StartProcess(AGENT, KEY, 7, TASK, "web")]


def test_clients_get_a_user_each_unless_the_task_names_one() -> None:
    users = TaskUsers(("nobody",), "nobody", per_client=True)
    run = RunTask(KEY.framework_id, TASK, 7, "", owner="ann")
    assert users.with_default(run).user == "client:ann"
    assert users.validate_task(users.with_default(run)) is None
    assert users.with_default(replace(run, owner="")).user == "nobody"
    assert users.with_default(replace(run, user="nobody")).user == "nobody"


def test_nobody_can_run_as_another_client() -> None:
    users = TaskUsers(("nobody",), "nobody", per_client=True)
    run = RunTask(KEY.framework_id, TASK, 7, "client:bob", owner="ann")
    assert "client:bob" in (users.validate_task(run) or "")
    bobs = replace(TASK, command=replace(ROOT, user="client:bob"))
    assert "client:bob" in (users.validate_task(replace(run, user="", task=bobs)) or "")
    assert "200001" in (users.validate_task(replace(run, user="200001")) or "")


@pytest.mark.parametrize(("allowed", "user"), [(None, "ann"), (("bob",), "")])
def test_only_a_named_user_is_checked_and_only_against_a_list(
    allowed: tuple[str, ...] | None, user: str
) -> None:
    assert TaskUsers(allowed).validate_user(user, "") is None


def test_a_network_check_needs_no_user() -> None:
    [run] = run_order().tasks
    check = Check(Probe(ProbeKind.HTTP, port=80), delay_ms=0, interval_ms=500, timeout_ms=200)
    run = replace(run, task=replace(run.task, check=check))
    assert TaskUsers((run.user,)).validate_task(run) is None


def test_an_owner_has_no_dedicated_user_by_default() -> None:
    [run] = run_order().tasks
    run = replace(run, user="", owner="ann")
    assert TaskUsers(default="nobody").with_default(run).user == "nobody"


ACCOUNTS = (UnixAccount("dan", 1, "d"), UnixAccount("cho", 2, "c"), UnixAccount("eva", 3))
SETTINGS = {
    "unset": TaskUsers(("nobody",), "nobody", per_client=True, can_separate=True, own="root"),
    "list": TaskUsers(("web", "c"), "web", can_separate=True, own="root"),
    "mapped default": TaskUsers(("c", "web"), "c", can_separate=True, own="root"),
    "all": TaskUsers(can_separate=True, own="root"),
}


def choose(users: TaskUsers, owner: str, user: str = "", task: TaskInfo = TASK) -> str | None:
    """Return the user of a task, or None if it is refused."""
    users = users.with_accounts(ACCOUNTS)
    run = users.with_default(RunTask(KEY.framework_id, task, 7, user, owner=owner))
    if error := users.validate_task(run):
        assert f"trimast account {owner}" in error
        return None
    return run.user


@pytest.mark.parametrize("users", SETTINGS.values(), ids=SETTINGS)
def test_a_mapping_is_obeyed_with_every_setting(users: TaskUsers) -> None:
    named = replace(TASK, command=replace(ROOT, user="d"))
    assert choose(users, "dan") == choose(users, "dan", "d") == "client:dan"
    assert choose(users, "dan", task=named) == "client:dan"
    assert choose(users, "role:vision/nlp") == "client:role:vision/nlp"
    for other in ("web", "nobody", "root"):
        assert choose(users, "dan", other) is None


@pytest.mark.parametrize("users", SETTINGS.values(), ids=SETTINGS)
@pytest.mark.parametrize("owner", ["dan", "eva"])
@pytest.mark.parametrize("name", ["c", "client:cho", "20002"])
def test_nobody_else_gets_a_mapped_account(users: TaskUsers, owner: str, name: str) -> None:
    command = replace(ROOT, user=name)
    assert choose(users, owner, name) is None
    for task in (
        replace(TASK, command=command),
        replace(TASK, executor=replace(INFO, command=command)),
        replace(TASK, health_check=HealthCheck(Check(Probe(ProbeKind.COMMAND, command)))),
    ):
        assert choose(users, owner, task=task) is None


def test_the_default_is_for_users_without_a_mapping_unless_it_is_mapped() -> None:
    assert choose(SETTINGS["list"], "eva") == "web"
    assert choose(SETTINGS["all"], "eva") == ""
    assert choose(SETTINGS["mapped default"], "eva") == "client:eva"
    assert choose(TaskUsers(own="c"), "eva") is None, "an agent that is not root has no other user"


def test_mappings_come_with_the_access_rules() -> None:
    agent = welcomed_agent(AgentRules(task_users=USERS))
    said(agent, AccessRules(accounts=ACCOUNTS))
    said(agent, RunTasks((RunTask(KEY.framework_id, TASK, 7, "", owner="dan"),)))
    [start] = of_type(on_disk(agent), StartProcess)
    assert start == StartProcess(AGENT, KEY, 7, TASK, "client:dan", owner="dan")
