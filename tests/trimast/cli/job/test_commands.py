"""The job commands print the state of jobs, and name what they cannot find."""

from typing import Any

from click.testing import CliRunner, Result

from tests.harness.clients.fake_jobs import a_job, an_instance, details
from tests.harness.clients.fake_master import FakeMaster
from tests.harness.clients.fake_quorum import told
from trimast.cli.__main__ import cli
from trimast.net.client.api_client import ApiClient


def call(leader: FakeMaster, command: str, responses: dict[str, Any]) -> Result:
    leader.api.responses |= responses
    return CliRunner().invoke(cli, command.split(), env={"TRIMAST_MASTERS": leader.address})


@told
def test_unreachable_instances_are_listed_apart(api: ApiClient, leader: FakeMaster) -> None:
    job = a_job(count=5, running=3, unreachable=2)
    table = call(leader, "jobs --state RUNNING -u ann", {"GET /v1/jobs": [job]})
    names, row = (line.split() for line in table.stdout.splitlines())
    assert names[:5] == ["name", "state", "count", "running", "unreachable"]
    assert row[:5] == ["web", "running", "5", "3", "2"]
    assert leader.api.received[0].query.items() >= {"state": "running", "owner": "ann"}.items()


@told
def test_an_unhealthy_instance_is_shown_with_the_reason(api: ApiClient, leader: FakeMaster) -> None:
    row = an_instance(task_id="web.0.0", state="unhealthy", agent_id="S1", message="status 500")
    responses = {
        "GET /v1/jobs/web": details(a_job(), instances=[row]),
        "GET /v1/jobs/web/definition": {"fields": {"command": ["serve", "a b"]}},
    }
    shown = call(leader, "job show web.0", responses)
    assert "command:   serve 'a b'" in shown.stdout
    assert "  web.0.0  unhealthy: status 500  S1\n" in shown.stdout
    assert "  1 instance: " in shown.stdout


@told
def test_one_unknown_name_does_not_spare_the_others(api: ApiClient, leader: FakeMaster) -> None:
    responses = {
        "POST /v1/jobs/a/instances/3/cancel": {"name": "a", "is_changed": True},
        "POST /v1/jobs/b/cancel": {"name": "b", "is_changed": False},
    }
    ended = call(leader, "cancel none a.3 b", responses)
    assert ended.exit_code == 1
    assert ended.stderr.splitlines()[1:] == [
        "a.3 is being cancelled",
        "b has already finished or been cancelled",
    ]


@told
def test_an_index_is_told_apart_from_the_instance_number(
    api: ApiClient, leader: FakeMaster
) -> None:
    responses = {
        "POST /v1/jobs": {"name": "a", "is_changed": True, "warnings": []},
        "POST /v1/jobs/a/instances/1/cancel": {"name": "a", "is_changed": True, "item": "2"},
    }
    assert "the index 1 is a.0\n" in call(leader, "submit --array 1-3 true", responses).stderr
    assert call(leader, "submit --array 0-3 true", responses).stderr == ""
    assert call(leader, "cancel a.1", responses).stderr == "a.1 (item 2) is being cancelled\n"
