"""Converts LAUNCH_GROUP operations to groups of tasks with a common executor."""

from master.edge.description_sizes import check_task_size
from master.leader.steps import InvalidGroup, TaskGroup
from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.executor_codec import executor_info_from_proto
from trimast.edge.wire.task_codec import task_info_from_proto
from trimast.model.ids import TaskId
from trimast.model.task import TaskInfo
from trimast.model.task_rules import validate_task_settings


def group_from_proto(
    message: mesos_pb2.Offer.Operation.LaunchGroup,
) -> TaskGroup | InvalidGroup:
    try:
        return TaskGroup(_tasks(message))
    except BadMessage as error:
        ids = (TaskId(task.task_id.value) for task in message.task_group.tasks)
        return InvalidGroup(tuple(ids), str(error))


def _tasks(message: mesos_pb2.Offer.Operation.LaunchGroup) -> tuple[TaskInfo, ...]:
    """Return the tasks of the group, or raise BadMessage if the group is invalid."""
    if not message.executor.HasField("type"):
        raise BadMessage("'ExecutorInfo.type' must be set for a task group")
    executor = executor_info_from_proto(message.executor)
    tasks = message.task_group.tasks
    if not tasks:
        raise BadMessage("Task group cannot be empty")
    names = [task.task_id.value for task in tasks]
    if len(set(names)) < len(names):
        raise BadMessage("Task group has duplicate task IDs")
    if executor.executor_id in names:
        raise BadMessage(f"Task {executor.executor_id} of the group has the ID of its executor")
    return tuple(_task(task, message.executor) for task in tasks)


def _task(task: mesos_pb2.TaskInfo, executor: mesos_pb2.ExecutorInfo) -> TaskInfo:
    if task.HasField("executor") and task.executor != executor:
        raise BadMessage(
            f"The `ExecutorInfo` of task '{task.task_id.value}' is different from executor "
            f"'{executor.executor_id.value}' of its group"
        )
    whole = mesos_pb2.TaskInfo()
    whole.CopyFrom(task)
    whole.executor.CopyFrom(executor)
    check_task_size(whole)
    info = task_info_from_proto(whole)
    error = validate_task_settings(info)
    if error is not None:
        raise BadMessage(error)
    return info
