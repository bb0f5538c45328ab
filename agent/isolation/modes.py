"""The ways to limit tasks to their resources."""

from enum import StrEnum


class Isolation(StrEnum):
    AUTO = "auto"
    """Use cgroups if the agent is allowed to, and otherwise behave like PROCESS."""
    CGROUP = "cgroup"
    """Require cgroups. The agent does not start without them."""
    PROCESS = "process"
    """Tasks have only process groups, which limit nothing."""
