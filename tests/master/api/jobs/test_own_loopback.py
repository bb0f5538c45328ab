"""The leader asks for a loopback only for the tasks to which nobody connects."""

from contextlib import closing

import pytest

from tests.harness.clients.served_cluster import ServedCluster
from trimast.master.api.jobs import routes
from trimast.model.ids import AgentId
from trimast.model.jobs.choices import LOOPBACK_VARIABLE
from trimast.model.jobs.info import has_own_loopback, task_of
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.validation import sample_ports


@pytest.fixture
def served(tmp_path):
    with closing(ServedCluster(tmp_path)) as served:
        yield served


def post(served, **fields):
    result = served.client.api.write("POST", "/v1/jobs", {"name": "a", "command": "x", **fields})
    served.core.wait(100)
    return result


def has_loopback(served):
    return LOOPBACK_VARIABLE in dict(served.core.started[-1].task.command.environment)


@pytest.mark.parametrize(
    ("fields", "is_own"),
    [
        ({}, True),
        ({"count": 2}, True),
        ({"network": "host"}, False),
        ({"service": True}, False),
        ({"gang": True, "count": 2}, False),
    ],
)
def test_which_jobs_have_one(served, fields, is_own):
    post(served, **fields)
    assert has_loopback(served) is is_own
    assert not post(served, **fields)["is_changed"]


@pytest.mark.parametrize("fields", [{"ports": 1}, {"image": "debian"}])
def test_a_job_with_ports_or_an_image_has_none(fields):
    job = job_from_fields({"name": "a", "command": "x", **fields}).with_run(may_leave_host=True)
    assert not has_own_loopback(job, task_of(job, 0, 0, AgentId("a1"), sample_ports(job)))


def test_a_job_from_before_the_upgrade_stays_the_same(served, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(routes, "_choose_network", lambda _call, job, _named: job)
        post(served)
    assert not has_loopback(served)
    assert not post(served)["is_changed"]
    post(served, command="y", replace=True)
    assert has_loopback(served)
