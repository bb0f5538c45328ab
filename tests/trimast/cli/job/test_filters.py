"""The filters of `trimast jobs` also select the jobs to cancel, hold and release."""

import pytest

from tests.harness.clients.command import call_main
from tests.harness.clients.fake_jobs import a_job
from tests.harness.clients.fake_master import FakeMaster
from tests.harness.clients.fake_quorum import told
from trimast.net.client.api_client import ApiClient

JOBS = [
    a_job(name="fit", owner="ben", running=2),
    a_job(name="held", owner="ben", running=0, is_held=True),
    a_job(name="old", owner="ben", running=0, ended_at_ms=5),
]


def control(leader: FakeMaster, command: str) -> tuple[int, str, list[str]]:
    """Return the exit code, the messages, and the changes that the command has requested."""
    leader.api.received.clear()
    leader.api.responses |= {"GET /v1/jobs": JOBS, "GET /v1/permissions": {"user": "ben"}}
    for name in ("fit", "held"):
        for action in ("cancel", "hold", "release"):
            result = {"name": name, "is_changed": True}
            leader.api.responses[f"POST /v1/jobs/{name}/{action}"] = result
    ended = call_main([*command.split(), "--master", leader.http], {})
    routes = (request.route for request in leader.api.received)
    changes = [route.removeprefix("POST /v1/jobs/") for route in routes if "POST" in route]
    return ended.code, ended.err, changes


@told
def test_cancelling_by_filter_needs_a_confirmation(api: ApiClient, leader: FakeMaster) -> None:
    code, messages, changes = control(leader, "cancel --owner ben")
    assert (code, changes) == (2, [])
    assert "This will cancel 2 jobs of ben, with 2 running instances: fit, held" in messages
    code, _, changes = control(leader, "cancel --owner ben --yes")
    assert (code, changes) == (0, ["held/cancel", "fit/cancel"])


@told
def test_only_held_jobs_are_released(api: ApiClient, leader: FakeMaster) -> None:
    assert control(leader, "job hold --name *")[2] == ["held/hold", "fit/hold"]
    assert control(leader, "job release --name *")[2] == ["held/release"]


@told
def test_mine_stands_for_the_caller(api: ApiClient, leader: FakeMaster) -> None:
    for command in ("jobs --mine --json", "job hold --mine"):
        assert control(leader, command)[0] == 0
        pages = (sent for sent in leader.api.received if sent.route == "GET /v1/jobs")
        assert {page.query["owner"] for page in pages} == {"ben"}


@pytest.mark.parametrize("options", ["", "fit --mine", "--owner= --state=waiting", "--mine -u ann"])
def test_an_unclear_selection_is_refused(options: str) -> None:
    assert call_main(["cancel", "--yes", "--master=127.0.0.1:1", *options.split()], {}).code == 2
