"""Only what the next leader does not have is launched again."""

from protos.mesos.v1.mesos_pb2 import FrameworkID
from tests.trimast.cli.libmesos.messages import launch, update
from trimast.cli.libmesos.launches import UnconfirmedLaunches

UNKNOWN = "Reconciliation: Task is unknown"
KNOWN = "Reconciliation: Latest task state"


def is_missing(launches: UnconfirmedLaunches, task_id: str, message: str) -> bool:
    return launches.is_missing(update(task_id, message).update.status)


def test_a_task_that_the_leader_does_not_have_is_launched_alone() -> None:
    launches = UnconfirmedLaunches()
    launches.add(launch("t1", "t2"))
    asked = launches.reconcile_call(FrameworkID(value="f1")).reconcile.tasks
    assert [task.task_id.value for task in asked] == ["t1", "t2"]
    assert not is_missing(launches, "t1", KNOWN)
    assert not is_missing(launches, "t3", UNKNOWN)  # The framework has asked about this one.
    assert is_missing(launches, "t2", UNKNOWN)
    assert (len(launches), list(launches.missing)) == (0, [launch("t2")])


def test_a_group_is_launched_again_as_a_whole() -> None:
    launches = UnconfirmedLaunches()
    launches.add(launch("t1", "t2", as_group=True))
    assert is_missing(launches, "t1", UNKNOWN)
    assert is_missing(launches, "t2", UNKNOWN)
    assert list(launches.missing) == [launch("t1", "t2", as_group=True)]
