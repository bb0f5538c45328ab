"""Commands describe themselves for the audit log."""

import pytest

from tests.harness.leader.led_cluster import AGENT
from tests.harness.registry.access_commands import FOR_AGENTS, FOR_ALICE
from trimast.master.registry.access.auth import CreateToken, MapAccount
from trimast.master.registry.cluster.agents import DrainAgent, RecordBrokenGpus
from trimast.master.registry.command import Command


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (DrainAgent(AGENT, None), f"activate agent {AGENT}"),
        (RecordBrokenGpus(AGENT, ()), f"broken GPUs of agent {AGENT}: none"),
        (CreateToken(FOR_ALICE), "create a token for alice"),
        (CreateToken(FOR_AGENTS), "create a token for agents"),
        (MapAccount("bob", ""), "run the tasks of bob as the assigned uid"),
        (MapAccount("bob", "smith"), "run the tasks of bob as smith"),
    ],
)
def test_a_description_says_what_changes(command: Command, text: str) -> None:
    assert str(command) == text
