"""The container of a running task: its id, process and address."""

from trimast.model.value import Value


class ContainerStatus(Value):
    """
    Attributes:
        container_id: given by its agent; unique for each launch in the cluster.
        pid: of its first process or of its executor, on its machine.
        ip_address: "" if it is unknown or the task cannot be reached.
    """

    container_id: str
    pid: int = 0
    ip_address: str = ""
