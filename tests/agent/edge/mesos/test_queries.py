"""Messages about tasks and executors are filled in steps, while the agent's state changes."""

from msgspec.structs import replace

from agent.container_names import container_id
from agent.edge.mesos.queries import (
    fill_containers,
    fill_executors,
    fill_frameworks,
    fill_state,
    fill_tasks,
)
from agent.events import ProcessExited
from agent.held.task import Phase
from agent.state import AgentState
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.agent import agent_pb2
from tests.agent.executors.one_executor import EXECUTOR, WHO, agent_with_executor, run_by
from tests.agent.one_agent import (
    FRAMEWORK,
    KEY,
    agent_with_running_task,
    on_disk,
    run_order,
    said,
    uuid,
)
from trimast.edge.mesos.calls import Steps
from trimast.model.agent_link import ReportsTaken
from trimast.model.command import CommandInfo
from trimast.model.discovery import DiscoveryInfo, Visibility
from trimast.model.ids import FrameworkId, TaskId, TaskKey

Response = agent_pb2.Response
QUEUED = TaskKey(FRAMEWORK, TaskId("queued"))
PENDING = TaskKey(FrameworkId("other"), TaskId("pending"))


def filled(steps: Steps) -> int:
    """Returns the number of steps."""
    return sum(1 for _ in steps)


def state_of_many() -> AgentState:
    """With a task in an executor, a task queued for one, and a command task."""
    agent = agent_with_executor()
    said(agent, run_by(QUEUED))
    said(agent, run_order(PENDING))
    return agent.state


def test_tasks_are_listed_by_their_phase() -> None:
    state, tasks = state_of_many(), Response.GetTasks()
    assert filled(fill_tasks(state, tasks)) == 3
    assert [task.task_id.value for task in tasks.launched_tasks] == [KEY.task_id]
    assert [task.task_id.value for task in tasks.queued_tasks] == [QUEUED.task_id]
    assert [task.task_id.value for task in tasks.pending_tasks] == [PENDING.task_id]
    [pending] = tasks.pending_tasks
    assert not pending.HasField("executor_id")
    state.tasks[KEY].phase = Phase.ENDED
    tasks.Clear()
    filled(fill_tasks(state, tasks))
    assert [task.task_id.value for task in tasks.terminated_tasks] == [KEY.task_id]


def test_frameworks_are_described_as_they_came_with_their_tasks() -> None:
    state, frameworks = state_of_many(), Response.GetFrameworks()
    filled(fill_frameworks(state, frameworks))
    known, unknown = (each.framework_info for each in frameworks.frameworks)
    assert (known.id.value, known.name, known.checkpoint) == (FRAMEWORK, WHO.name, True)
    assert (unknown.id.value, unknown.name, unknown.user) == (PENDING.framework_id, "", "user")
    state.note_framework(PENDING.framework_id, replace(WHO, name="other"))
    frameworks.Clear()
    filled(fill_frameworks(state, frameworks))
    assert [each.framework_info.name for each in frameworks.frameworks] == [WHO.name, "other"]


def test_what_has_ended_is_listed_apart() -> None:
    agent, message = agent_with_running_task(), Response.GetState()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(1), uuid(2), uuid(3))))
    filled(fill_state(agent.state, message))
    assert not message.get_tasks.terminated_tasks
    [task] = message.get_tasks.completed_tasks
    states = [mesos_pb2.TASK_STARTING, mesos_pb2.TASK_RUNNING, mesos_pb2.TASK_FINISHED]
    assert [status.state for status in task.statuses] == states
    assert task.status_update_state == states[-1]
    assert len(message.get_executors.completed_executors) == 1
    assert len(message.get_frameworks.completed_frameworks) == 1


def test_an_executor_named_after_its_task_ends_with_it() -> None:
    state, executors = agent_with_running_task().state, Response.GetExecutors()
    state.tasks[KEY].phase = Phase.ENDED
    filled(fill_executors(state, executors))
    assert not executors.executors
    [ended] = executors.completed_executors
    assert ended.executor_info.executor_id.value == KEY.task_id


def test_an_executor_named_after_its_task_has_its_discovery() -> None:
    state, executors = agent_with_running_task().state, Response.GetExecutors()
    task = state.tasks[KEY]
    assert task.info is not None
    task.info = replace(task.info, discovery=DiscoveryInfo(Visibility.CLUSTER, name="web"))
    filled(fill_executors(state, executors))
    assert [each.executor_info.discovery.name for each in executors.executors] == ["web"]


def test_the_state_contains_no_command_environment_or_data() -> None:
    secret = "hunter2"
    command = CommandInfo(f"serve {secret}", environment=(("TOKEN", secret),))
    agent = agent_with_executor()
    executor = agent.state.executors[EXECUTOR]
    info = replace(executor.metadata.info, command=command, data=secret.encode())
    executor.metadata = replace(executor.metadata, info=info)
    message = Response.GetState()
    filled(fill_state(agent.state, message))
    [listed] = message.get_executors.executors
    assert listed.executor_info.executor_id.value == EXECUTOR.executor_id
    assert secret.encode() not in message.SerializeToString()


def test_tasks_without_a_process_have_no_container() -> None:
    state, containers = state_of_many(), Response.GetContainers()
    filled(fill_containers(state, {}, containers, lambda parent: ()))
    [container] = containers.containers
    assert container.container_id.value == container_id(
        EXECUTOR.process_key, state.executors[EXECUTOR].fence
    )
    assert not container.HasField("resource_statistics")


def test_tasks_that_end_between_two_steps_are_shown() -> None:
    def whole(*, goes: bool) -> Response.GetState:
        state, message = state_of_many(), Response.GetState()
        steps = fill_state(state, message)
        next(steps)
        if goes:
            state.tasks.clear()
            state.executors.clear()
        filled(steps)
        return message

    assert whole(goes=True) == whole(goes=False)


def test_the_parts_add_up_to_the_whole_state() -> None:
    state, whole = state_of_many(), Response.GetState()
    tasks, executors, frameworks = whole.get_tasks, whole.get_executors, whole.get_frameworks
    steps = filled(fill_state(state, whole))
    parts = Response.GetState()
    assert steps == sum(
        (
            filled(fill_tasks(state, parts.get_tasks)),
            filled(fill_executors(state, parts.get_executors)),
            filled(fill_frameworks(state, parts.get_frameworks)),
        )
    )
    assert (tasks, executors) == (parts.get_tasks, parts.get_executors)
    assert frameworks == parts.get_frameworks


def test_a_container_whose_task_ends_between_two_steps_is_left_out() -> None:
    agent = agent_with_running_task()
    said(agent, run_order(PENDING))
    on_disk(agent)
    state, containers = agent.state, Response.GetContainers()
    state.tasks[PENDING].pid = 43
    steps = fill_containers(state, {}, containers, lambda parent: ())
    next(steps)
    state.tasks[PENDING].phase = Phase.ENDED
    state.tasks.clear()
    assert filled(steps) == 0
    assert [each.executor_id.value for each in containers.containers] == [KEY.task_id]
