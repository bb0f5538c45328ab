from tests.bench.crowded import agent_id_of, crowded_registry, held_by
from tests.bench.scale.agents import digest_of
from trimast.model.agent import HeldTask, inventory_digest


def test_simulated_agents_hold_what_the_crowded_registry_says() -> None:
    registry = crowded_registry(60, tasks_an_agent=20, frameworks=3)
    for number in range(3):
        tasks = registry.tasks_of_agent(agent_id_of(number))
        expected = [HeldTask(task.framework_id, task.info.task_id, task.fence) for task in tasks]
        held = held_by(number, tasks_an_agent=20, frameworks=3)
        assert held == expected
        fences = {(task.framework_id, task.task_id): task.fence for task in held}
        assert digest_of(fences) == inventory_digest(expected)
