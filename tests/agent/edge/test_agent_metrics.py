from prometheus_client import CollectorRegistry

from agent.edge.agent_metrics import AgentMetrics, milli_in_use
from agent.edge.mesos.holdings import list_executor_entries
from agent.log_notes import OrderRefusal
from tests.agent.one_agent import agent_with_running_task, new_agent
from tests.agent.tasks.test_launching import line_up


def test_gauges_have_the_current_values() -> None:
    registry = CollectorRegistry(auto_describe=True)
    AgentMetrics(registry, agent_with_running_task().state)
    value = registry.get_sample_value
    assert value("trimast_agent_tasks", {"state": "running"}) == 1
    assert value("trimast_agent_tasks", {"state": "finished"}) == 0
    assert value("trimast_agent_link_up") == 1
    assert value("trimast_agent_reports_unacknowledged") == 2
    assert value("trimast_agent_epoch_seen") == 3
    assert value("trimast_agent_cpus", {"of": "used"}) == 0.1


def test_every_counter_exists_from_the_start() -> None:
    registry = CollectorRegistry(auto_describe=True)
    AgentMetrics(registry, new_agent().state)
    value = registry.get_sample_value
    for reason in OrderRefusal:
        assert value("trimast_agent_orders_refused_total", {"reason": reason}) == 0
    assert value("trimast_agent_task_ends_total", {"state": "finished"}) == 0
    assert value("trimast_agent_launches_total") == 0
    assert value("trimast_agent_executors_total", {"what": "ended"}) == 0
    assert value("trimast_agent_executors_held") == 0
    assert value("trimast_agent_commands_total", {"result": "not_run"}) == 0
    probe = {"kind": "http", "of": "health", "result": "unhealthy"}
    assert value("trimast_agent_probes_total", probe) == 0
    assert value("trimast_agent_link_up") == 0
    assert value("trimast_agent_journal_fsync_seconds_count") == 0


def test_a_task_that_waits_behind_another_one_uses_nothing() -> None:
    agent = agent_with_running_task()
    alone = milli_in_use(agent.state)
    line_up(agent)
    assert milli_in_use(agent.state) == alone
    assert [each.holds_resources for each in list_executor_entries(agent.state)] == [True, False]
