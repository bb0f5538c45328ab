"""A task of a framework that uses all fields."""

from trimast.model.command import CommandInfo, Uri
from trimast.model.ids import AgentId, TaskId
from trimast.model.resources import Resources
from trimast.model.task import DiscoveryInfo, NamedPort, TaskInfo, Visibility

LABELS = (("tier", "back"),)
DISCOVERY = DiscoveryInfo(
    Visibility.CLUSTER,
    *("web", "production", "berlin", "v2"),
    ports=(NamedPort(31000, "http", "tcp", Visibility.EXTERNAL, LABELS), NamedPort(31001)),
    labels=LABELS,
)

FULL = TaskInfo(
    task_id=TaskId("t1"),
    name="a task",
    agent_id=AgentId("a1"),
    resources=Resources.of({"cpus": 100, "mem": 32_000}, {"ports": [(31_000, 31_001)]}),
    command=CommandInfo(
        "/bin/echo",
        False,
        ("echo", "hi"),
        (("A", "1"), ("B", "")),
        "nobody",
        (Uri("http://h/a", True, False, True, "b/c"), Uri("/etc/hosts")),
    ),
    kill_grace_ms=1_500,
    labels=(("k", "v"),),
    data=b"\x00\xff",
)
