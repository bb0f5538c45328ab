"""An agent that runs all tasks under one account gets only the work of the users that it names."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import AGENT, FRAMEWORK_INFO
from trimast.agent.config import AgentConfig
from trimast.agent.server.startup import shares_account
from trimast.master.leader.events import CommandRequested
from trimast.master.leader.holders.targets import may_hold
from trimast.master.registry.job_commands.submission import SubmitJob
from trimast.master.views.jobs.explanations import explanation
from trimast.model.access import Grant, Level
from trimast.model.agent_link import Hello
from trimast.model.jobs.parser import job_from_fields


class SharedAccountCluster(JobCluster):
    """Its agent `AGENT` has no root, and serves ann."""

    def feed(self, event):
        if isinstance(event, Hello) and event.agent_id == AGENT:
            event = replace(event, shares_account=True, served_users=("ann",))
        return super().feed(event)

    def submit_as(self, user):
        info = job_from_fields({"name": f"of-{user}", "command": ["true"], "cpus": 1})
        self.feed(CommandRequested(0, SubmitJob(info), by=user))
        self.wait(2_000)


@pytest.fixture
def cluster():
    cluster = SharedAccountCluster()
    cluster.registry.access.grants["boss"] = Grant(Level.ADMIN)
    cluster.connect(AGENT, an_agent(cpus=8))
    return cluster


def test_jobs_of_other_users_wait_for_another_agent(cluster):
    for user in ("bob", "ann", "boss"):
        cluster.submit_as(user)
    assert sorted(cluster.all_running) == ["of-ann.0.0", "of-boss.0.0"]
    assert "served_users" in "".join(explanation(cluster.leader.state, cluster.job("of-bob")))
    other = cluster.connect("a2")
    cluster.wait(2_000)
    assert list(cluster.running[other]) == ["of-bob.0.0"]


def test_checkpoints_of_other_users_stay_away(cluster):
    link = cluster.leader.state.agents.link_of[AGENT]
    origin = cluster.registry.agents[AGENT]
    for user, is_allowed in (("bob", False), ("ann", True)):
        cluster.submit_as(user)
        job = cluster.registry.jobs.records[f"of-{user}"]
        assert may_hold(cluster.registry, link, job, origin) is is_allowed


@pytest.mark.parametrize(("user", "gets_offers"), [("ann", True), ("bob", False)])
def test_frameworks_of_other_users_get_no_offers(cluster, user, gets_offers):
    cluster.framework_subscribes(None, info=replace(FRAMEWORK_INFO, principal=user))
    cluster.wait(2_000)
    assert bool(cluster.leader.state.ledger.open_offers) is gets_offers


@pytest.mark.parametrize(
    ("uid", "settings", "expected"),
    [
        (1000, {}, True),
        (1000, {"served_users": ("ann",)}, True),
        (1000, {"served_users": ("*",)}, False),
        (1000, {"task_users": ("*",)}, False),
        (1000, {"identity": None}, False),
        (0, {}, False),
    ],
)
def test_only_an_agent_without_root_shares_its_account_unasked(tmp_path, uid, settings, expected):
    config = AgentConfig(
        masters=("127.0.0.1:1",), work_dir=tmp_path, **{"identity": tmp_path, **settings}
    )
    assert shares_account(config, uid) is expected
