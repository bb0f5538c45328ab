"""A job takes the name of an earlier one, and a cron job runs on request."""

from contextlib import closing

import pytest

from tests.harness.clients.served_cluster import ServedCluster
from trimast.jobs import Job, submit
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.ids import JobName
from trimast.net.errors import Conflict, InvalidRequest, NotFound


@pytest.fixture
def served(tmp_path):
    with closing(ServedCluster(tmp_path)) as served:
        yield served


def post(served, name, **fields):
    body = {"name": name, "command": ["true"], **fields}
    return served.client.api.write("POST", "/v1/jobs", body)


def list_names(served):
    return [row["name"] for row in served.client.api.list("/v1/jobs", completed=True)]


def test_a_name_means_its_newest_job_and_dependents_keep_theirs(served):
    post(served, "prep", replace=True)
    post(served, "old", input_from=["prep"])
    second = post(served, "prep", replace=True)
    post(served, "new", input_from=["prep"])
    assert second["notes"] == ["the earlier job continues as prep~1"]
    assert list_names(served) == ["prep~1", "old", "prep", "new"]
    assert served.client.definition("old")["after"] == ["prep~1"]
    served.core.end("prep~2.0.0")
    assert (served.core.state("old"), served.core.state("new")) == ("waiting", "running")
    assert "dependencies: prep~1" in "".join(served.client.explain("old"))


def test_the_earlier_job_keeps_its_results_and_its_handle(served):
    first = submit(["true"], name="prep", masters=served.address, clean=True, project="none")
    served.finish("prep.0.0")
    with pytest.raises(Conflict, match="pass --replace"):
        post(served, "prep")
    post(served, "prep", replace=True)
    served.finish("prep~2.0.0")
    assert first.outputs() == Job("prep~1", first.masters).outputs() == {0: b"prep.0.0\n"}
    assert Job("prep", first.masters).outputs() == {0: b"prep~2.0.0\n"}


def test_a_waiting_client_stays_with_its_job(served):
    post(served, "prep")
    changes = served.client.follow("prep", None, 0.05)
    index = next(changes)["job"]["index"]
    post(served, "prep", replace=True)
    served.core.end("prep.0.0")
    *_, last = changes
    assert (last["job"]["index"], last["job"]["state"]) == (index, "done")


def test_a_forgotten_name_does_not_return_to_an_earlier_job(served):
    for task_id in ("prep.0.0", "prep~2.0.0", "prep~3.0.0"):
        post(served, "prep", replace=True)
        served.core.end(task_id)
    served.client.control("prep", "forget")
    with pytest.raises(NotFound):
        served.client.show("prep")
    post(served, "prep")
    assert list_names(served) == ["prep~1", "prep~2", "prep"]
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(served.core.registry)):
        decoder.take(chunk)
    assert decoder.state.jobs.numbered == served.core.registry.jobs.numbered


def test_an_evicted_job_is_replaced_too(served):
    post(served, "prep")
    served.core.end("prep.0.0")
    served.core.registry.jobs.retire(JobName("prep"))
    post(served, "prep", replace=True)
    states = served.client.states(["prep~1", "prep"])
    assert [row["state"] for row in states] == ["done", "running"]


def test_services_and_cron_jobs_neither_replace_nor_are_replaced(served):
    post(served, "web", service=True)
    with pytest.raises(InvalidRequest, match="updates it"):
        post(served, "web", service=True, replace=True)
    with pytest.raises(Conflict, match="belongs to a service"):
        post(served, "web", replace=True)


def test_two_inputs_cannot_have_one_name(served):
    post(served, "prep")
    post(served, "prep", replace=True)
    with pytest.raises(InvalidRequest, match="share a directory"):
        post(served, "fit", input_from=["prep~1", "prep"])


def test_a_triggered_run_starts_now_and_leaves_the_schedule_alone(served):
    post(served, "nightly", cron="@yearly")
    due_ms = served.core.job("nightly").schedule.last_due_ms
    first = served.client.trigger("nightly")["name"]
    with pytest.raises(Conflict, match="an earlier run had not finished"):
        served.client.trigger("nightly")
    served.core.end(f"{first}.0.0")
    second = served.client.trigger("nightly")["name"]
    assert served.core.all_running == [f"{second}.0.0"]
    schedule = served.core.job("nightly").schedule
    assert (schedule.runs, schedule.last_due_ms) == ((first, second), due_ms)


def test_only_an_active_cron_job_is_triggered(served):
    post(served, "once")
    post(served, "nightly", cron="@yearly")
    served.client.control("nightly", "hold")
    for name, remedy in (("once", "not a cron job"), ("nightly", "job release nightly")):
        with pytest.raises(Conflict, match=remedy):
            served.client.trigger(name)
