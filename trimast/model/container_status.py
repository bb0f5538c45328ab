"""The container of a running task: its id, process and address."""

from trimast.model.value import Value


class ContainerStatus(Value):
    """The runtime details of a task's container.

    Attributes:
        container_id: Assigned by the agent; unique for each launch in the cluster.
        pid: The host pid of the first process or of the executor.
        ip_address: "" if it is unknown or the task cannot be reached.
    """

    container_id: str
    pid: int = 0
    ip_address: str = ""
