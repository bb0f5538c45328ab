"""With default settings, the recovery key and one agent bring back a cluster without masters."""

import json

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN
from tests.harness.machines.cluster import MachineCluster, join_command
from trimast.net.client.master_locator import MASTER_STATUS_PATH

WORK = "--cpus 0.1 --project none --requirements none"


def test_an_agent_restores_the_cluster_after_the_loss_of_all_masters(
    cluster: MachineCluster,
) -> None:
    cluster.start(masters=3)
    first = cluster.masters[0]
    [key] = RECOVERY_KEY.findall(cluster.init_output)
    agent = cluster.add_agent()
    first.run("echo hunter2 | trimast secret set PASSWORD")
    first.run(f"trimast submit --wait --name finished {WORK} -- sh -c 'sleep 1; echo the result'")
    first.run(f"trimast submit --name running {WORK} -- sleep 987654")
    cluster.wait_until(lambda: agent.try_run("pgrep -x sleep").code == 0, "the job runs")
    pid = agent.run("pgrep -x sleep")
    audit = first.run("trimast audit --last 0")
    index = cluster.get(MASTER_STATUS_PATH, cluster.leader())["commit_index"]

    def find_backup() -> str:
        return agent.try_run("trimast backup --find").output.splitlines()[0]

    def is_current() -> bool:
        path = find_backup()
        return path.endswith(".backup") and int(path.rpartition("_")[2].split(".")[0]) >= index

    cluster.wait_until(is_current, "the agent has all changes", within_s=300)
    for master in cluster.masters:
        master.cut_power()

    restore = f"trimast init --restore {find_backup()} --address {agent.address}"
    printed = agent.run(f"echo {key} | {restore}")
    assert "not authenticated" not in printed
    agent.run(join_command(agent, TOKEN.findall(printed)[1]))
    agent.run("trimast hold release --yes")
    assert agent.run("pgrep -x sleep") == pid
    [job] = json.loads(agent.run("trimast jobs --json"))
    assert (job["name"].rpartition("/")[2], job["running"]) == ("running", 1)
    assert "the result" in agent.run("trimast logs finished")
    assert "PASSWORD" in agent.run("trimast secret list")
    assert "developer" in agent.run("trimast access")
    assert json.loads(agent.run("trimast usage --json"))
    assert agent.run("trimast audit --last 0").startswith(audit)
