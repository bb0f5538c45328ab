"""The end of a crashed service's output outlives its machine."""

import pytest

from tests.harness.cluster.node_cluster import AGENT, needs_nodes, start_node_cluster
from tests.harness.conditions import eventually

pytestmark = [pytest.mark.long, needs_nodes, pytest.mark.timeout(300)]

PROGRAM = """
[ $TRIMAST_ATTEMPT = 0 ] || exec sleep 3600
echo the first line; seq 400000; echo the cause >&2; exit 3
"""


def test_the_last_failure_can_be_read_after_the_loss_of_its_machine() -> None:
    with start_node_cluster() as cluster:
        cluster.write("web.toml", f"name = 'web'\nservice = true\ncommand = '''{PROGRAM}'''")
        cluster.read("trimast submit web.toml")
        find_pack = f"find {AGENT}/data/packs -type f -size +100k"
        assert eventually(lambda: all(agent.try_to_run(find_pack).out for agent in cluster.agents))
        previous = "trimast logs --previous web"
        assert cluster.read(previous).startswith("the first line\n")
        assert cluster.run(f"{previous} --user alice", "bob").code != 0

        cluster.find_agent("web.0.0").power_off()
        result = cluster.run(previous)
        assert result.code == 0, result.err
        assert result.out.endswith("399999\n400000\n")
        assert len(result.out) == 2**20
        assert "the cause" in result.err
