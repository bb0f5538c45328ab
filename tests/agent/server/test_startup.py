"""The state of a restarted agent, from its journal and the notes about failures."""

from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from tests.harness.agent.one_agent import AGENT, KEY, OTHER, CountedStamps, of_type
from trimast.agent.config import AgentConfig
from trimast.agent.core.effects import FindProcess
from trimast.agent.core.records import (
    AgentConfigured,
    AgentRegistered,
    Record,
    TaskAccepted,
    records_to_bytes,
)
from trimast.agent.core.tasks.task import TaskMetadata
from trimast.agent.core.users import EVERY_USER, TaskUsers
from trimast.agent.launcher.journal_format import frame
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.server.startup import (
    RealStamps,
    ReconfigurationRefused,
    restore,
    rules_of,
    task_users,
)
from trimast.agent.server.work_dir import WorkDir, open_work_dir
from trimast.model.ids import LaunchId
from trimast.model.task_lifecycle import TaskState


@pytest.fixture
def work_dir(tmp_path: Path) -> WorkDir:
    """Of an agent with 1,000 cores and two tasks."""
    work_dir = open_work_dir(tmp_path)
    records: list[Record] = [
        AgentRegistered(AGENT),
        AgentConfigured("cpus:1000", ()),
        TaskAccepted(KEY, 7),
        TaskAccepted(OTHER, 8, metadata=TaskMetadata(boot_id())),
    ]
    work_dir.journal.write_bytes(frame(records_to_bytes(records)))
    return work_dir


def test_a_task_at_which_the_agent_has_failed_is_not_looked_for(work_dir: WorkDir) -> None:
    config = AgentConfig(masters=("m:1",), work_dir=work_dir.path, resources="cpus:1000")
    state, effects = restore(config, work_dir, [LaunchId(KEY, 7)], CountedStamps())
    assert state.tasks[KEY].state is TaskState.ERROR
    assert of_type(effects, FindProcess) == [FindProcess(AGENT, OTHER, 8)]


def test_resources_may_not_shrink_while_tasks_run(work_dir: WorkDir) -> None:
    config = AgentConfig(
        masters=("m:1",), work_dir=work_dir.path, resources="cpus:1", reconfiguration="additive"
    )
    with pytest.raises(ReconfigurationRefused, match=r"cpus:1000 and are now cpus:1\b"):
        restore(config, work_dir, [], CountedStamps())


HERE, AWAY = "127.0.0.1", "10.0.0.1"
ONLY_NOBODY = TaskUsers(("nobody",), "nobody", per_client=True)


def config(host: str, master: str, *users: str) -> AgentConfig:
    return AgentConfig(
        masters=(f"{master}:5052",),
        work_dir=Path("/w"),
        http_host=host,
        open=True,
        task_users=users,
    )


@pytest.mark.parametrize(
    ("settings", "uid", "found"),
    [
        (config(HERE, HERE), 0, EVERY_USER),
        (config("::1", "[::1]"), 0, EVERY_USER),
        (config(AWAY, HERE), 0, ONLY_NOBODY),
        (config(HERE, AWAY), 0, ONLY_NOBODY),
        (config(AWAY, AWAY), 1, EVERY_USER),
        (config(AWAY, AWAY, "*"), 0, EVERY_USER),
        (config(HERE, HERE, "web", "batch"), 0, TaskUsers(("web", "batch"), "web")),
        (config(AWAY, AWAY, "web", "root"), 0, TaskUsers(("web", "root"), "")),
        (config(HERE, HERE, "web"), 4_000_000, TaskUsers(("web",), "web")),
    ],
)
def test_tasks_run_as_root_only_on_loopback_or_if_configured(
    settings: AgentConfig, uid: int, found: TaskUsers
) -> None:
    assert structs.replace(task_users(settings, uid), can_separate=False, own="") == found


def test_a_cluster_with_certificates_separates_its_users_also_on_loopback() -> None:
    joined = replace(config(HERE, HERE), open=False, identity=Path("/identity"))
    assert task_users(joined, 0) == structs.replace(ONLY_NOBODY, can_separate=True, own="root")
    everyone = task_users(replace(joined, task_users=("*",)), 0)
    assert everyone == TaskUsers(can_separate=True, own="root")


def test_the_rules_match_the_settings() -> None:
    rules = rules_of(config(HERE, HERE, "*"))
    assert (rules.kill_grace_ms, rules.task_users.allowed) == (3_000, None)


@pytest.mark.parametrize(("resources", "gpus"), [("", "3579"), ("cpus:1;gpus:2", "35")])
def test_an_agent_uses_only_as_many_gpus_as_it_offers(resources: str, gpus: str) -> None:
    settings = replace(config(HERE, HERE), gpus="3,5,7,9", resources=resources)
    assert rules_of(settings).gpus == tuple(gpus)


def test_report_uuids_are_unique_and_have_16_bytes() -> None:
    uuids = [RealStamps().report_uuid() for _ in range(100)]
    assert len(set(uuids)) == 100
    assert {len(uuid) for uuid in uuids} == {16}


def test_the_time_of_day_is_in_milliseconds() -> None:
    assert RealStamps().wall_ms() > 1_700_000_000_000
