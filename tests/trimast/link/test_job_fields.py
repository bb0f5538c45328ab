"""No field of a job is forgotten on its way to the process. A new field needs an example here."""

from pathlib import Path
from shutil import rmtree
from typing import Any, Final, cast

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import (
    ENVIRONMENT,
    ENVIRONMENT_URI,
    a_job,
    order_for,
    over_the_link,
)
from tests.harness.agent.one_agent import on_disk, records_in, said, welcomed_agent
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import RunTasks
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.podman.client import Podman
from trimast.agent.runtime.podman.orders import PodmanOrders
from trimast.agent.runtime.podman.records import ContainerRecords
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.agent.runtime.preparation import LaunchPreparer
from trimast.agent.runtime.secrets import TaskSecrets
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.views.jobs.definition import define_job
from trimast.model.agent_link import RunTask
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, RESERVED_VARIABLES, ProcessOptions
from trimast.model.jobs.spec import JobSpec

IMAGE: Final = {"image": "alpine", "command": None}
EXAMPLES: Final[dict[str, Any]] = {
    "command": ["echo", "a b", ""],
    "args": ["-v"],
    "env": {"A": "b=c", "EMPTY": ""},
    "secrets": ["PASSWORD", "KEY:file=key"],
    "cwd": "/srv",
    "output": "out",
    "error": "err",
    "stdin": True,
    "terminal": "80x24",
    "user": "ann",
    "labels": {"a=b": "c"},
    "uris": [{"value": "/srv/a.zip", "extract": False, "cache": True, "output_file": "b"}],
    "environment": ENVIRONMENT,
    "image": "alpine",
    "volumes": ["/srv:/data:ro", "db:/db:2G"],
    "publish": [80, "8443:443"],
    "network": "none",
    "uses": ["db"],
    "cpus": 2,
    "memory": 64,
    "memory_limit": 256,
    "oom_policy": "continue",
    "gpus": 1,
    "resources": "disk:5;slots:[1-2,5-5];licenses:{a,b}",
    "ports": 2,
    "array": "7",
    "items": ["a"],
    "grid": {"rate": "0.1"},
    "calls": 5,
    "gang": True,
    "service": True,
    "time_limit": "365d",
    "kill_signal": "USR1",
    "kill_grace": "0s",
    "health": {"http": "/ready", "port": 80},
}
"""A value other than the default for each field that changes the task or its options."""
NEEDS_IMAGE: Final = {"args", "cwd", "volumes"}
FOR_THE_LEADER: Final = {
    *("name", "count", "max_parallel", "retries", "final_exit_codes", "max_failed", "lost_after"),
    *("at_most_once", "priority", "role", "constraints", "strategy", "max_per_agent", "after"),
    *("shared", "replace", "every_agent", "begin", "notify", "notify_on"),
    *("nodes", "ntasks", "exclusive", "inherited_env"),
    *("cron", "update", "scale", "outputs", "input_from", "results", "provenance", "checkpoint"),
}
KINDS_OF_JOBS: Final = {"gang", "service"}
"""These are not a part of the version of a service."""
OPTIONS_OF_FIELDS: Final = sorted(
    set(ProcessOptions.__struct_fields__)
    - {"local_image_id", "awaits_gang", "node_tasks", "node_agents"}
)
"""An agent reports the id of a local image, and the leader describes the attempt of a gang."""
PREPARED_OPTIONS: Final = sorted(set(OPTIONS_OF_FIELDS) - {"environment", "uses"})
"""An environment is provided later, with the files of the task, and `uses` are routed earlier."""


def orders_without_and_with(field: str) -> tuple[RunTask, RunTask]:
    plain, changed = jobs_without_and_with(field)
    return order_for(plain), order_for(changed)


def jobs_without_and_with(field: str) -> tuple[JobInfo, JobInfo]:
    base: dict[str, Any] = IMAGE if field in NEEDS_IMAGE else {}
    if field == "environment":
        base = {"uris": [ENVIRONMENT_URI]}
    return a_job(**base), a_job(**base, **{field: EXAMPLES[field]})


def field_that_sets(option: str) -> str:
    for field in EXAMPLES:
        plain, changed = orders_without_and_with(field)
        if getattr(plain.options, option) != getattr(changed.options, option):
            return field
    raise AssertionError(f"no example sets ProcessOptions.{option}; see options_of")


def test_every_field_has_an_example() -> None:
    assert EXAMPLES.keys() | FOR_THE_LEADER == set(JobSpec.__struct_fields__)


@pytest.mark.parametrize("field", EXAMPLES)
def test_a_field_reaches_the_agent(field: str) -> None:
    plain, changed = orders_without_and_with(field)
    assert changed != plain
    assert over_the_link([plain, changed]) == [plain, changed]


@pytest.mark.parametrize("field", sorted(EXAMPLES.keys() - KINDS_OF_JOBS))
def test_a_changed_field_updates_a_service_and_is_rolled_back(field: str) -> None:
    plain, changed = jobs_without_and_with(field)
    assert not changed.runs_like(plain)
    assert order_for(replace(changed, run=plain.run)) == order_for(plain)


@pytest.mark.parametrize("option", OPTIONS_OF_FIELDS)
def test_the_definition_shows_an_option(option: str) -> None:
    field = field_that_sets(option)
    _, job = jobs_without_and_with(field)
    assert field in define_job(JobRecord(job, 1, 1), may_read_output=True)


@pytest.mark.parametrize("image", ["", "alpine"])
@pytest.mark.parametrize("option", PREPARED_OPTIONS)
def test_the_agent_acts_on_an_option(tmp_path: Path, option: str, image: str) -> None:
    _, example = orders_without_and_with(field_that_sets(option))
    options = replace(DEFAULT_OPTIONS, **{option: getattr(example.options, option)})
    order = order_for(a_job(image=image, health={"port": 80}))
    # Without an image, the command changes its directory itself.
    is_ignored = option == "workdir" and not image
    with_option = launch(replace(order, options=options), tmp_path)
    assert (with_option == launch(order, tmp_path)) is is_ignored


def launch(order: RunTask, tmp_path: Path) -> object:
    """Return what an agent records, creates and starts for an order, or why it refuses it."""
    agent = welcomed_agent()
    records = records_in(said(agent, RunTasks((order,))))
    [start] = [effect for effect in on_disk(agent) if isinstance(effect, StartProcess)]
    directory = tmp_path / "agent"
    directory.mkdir()
    try:
        process, container = a_preparer(directory).prepare(replace(start, user=""))
        files = sorted(Path(process.directory).iterdir())
    except CannotStart as error:
        return str(error)
    finally:
        rmtree(directory)
    if container is None:
        return records, files, process
    # The other fields of the order apply to podman, and not to the container.
    return records, files, process.arguments, container.record, container.env_file


def a_preparer(directory: Path) -> LaunchPreparer:
    rules = PodmanRules(program="true")
    podman = PodmanOrders(
        Podman(rules),
        rules,
        ContainerRecords(directory),
        directory,
        kind=lambda: "",
        root="",
        new_privileges=False,
    )
    return LaunchPreparer(
        Sandboxes(directory),
        IsolationSettings(Isolation.CGROUP),
        has_cgroups=lambda: True,
        for_container=podman.for_container,
        for_bridge=cast("Any", None),
        terminals=Terminals(directory),
        secrets=TaskSecrets(directory),
    )


@pytest.mark.parametrize(("variable", "field"), RESERVED_VARIABLES.items())
def test_env_refuses_the_name_of_an_option(variable: str, field: str) -> None:
    assert field in EXAMPLES
    with pytest.raises(ValueError, match=f"env: {variable} is reserved; use the field `{field}`"):
        a_job(env={variable: "1"})
