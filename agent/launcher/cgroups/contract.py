"""The interface to cgroups, the same for all versions of them."""

from dataclasses import dataclass
from typing import Final, Protocol

CGROUP_1: Final = "cgroup1"
CGROUP_2: Final = "cgroup2"
PROCESS: Final = "process"

LAUNCHER: Final = "launcher"
"""The name of the launcher's own cgroup."""
PERIOD_US: Final = 100_000
"""A CPU quota applies to each period of this length."""

Device = tuple[int, int]
"""Major and minor number of a character device."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """The limits of a cgroup. None is unlimited.

    Attributes:
        cpu_shares: its weight when there is too little CPU for all; 1024 for each core.
        cpu_quota_us: CPU time in each `PERIOD_US`.
        mem_bytes: beyond this, the kernel kills processes of the cgroup.
        mem_soft_bytes: when the machine runs short, the kernel reclaims only memory beyond this.
        pids_max: number of processes and threads.
        closed_devices: its processes cannot open these. They stay closed when it is resized.
    """

    cpu_shares: int
    cpu_quota_us: int | None = None
    mem_bytes: int | None = None
    mem_soft_bytes: int | None = None
    pids_max: int | None = None
    closed_devices: tuple[Device, ...] = ()

    def check(self) -> None:
        """Raises ValueError if a limit is negative."""
        for name in self.__slots__:
            value = getattr(self, name)
            if isinstance(value, int) and value < 0:
                raise ValueError(f"{name} must not be negative, but is {value}")


@dataclass(frozen=True, slots=True)
class Memory:
    """In bytes.

    Attributes:
        limit: None if unlimited.
        oom_kills: how many of its processes the kernel has killed for exceeding the limit.
    """

    limit: int | None
    usage: int
    peak: int
    oom_kills: int


@dataclass(frozen=True, slots=True)
class Usage:
    """
    Attributes:
        cpu_user_s, cpu_system_s: CPU time of all processes that ever were in the cgroup.
        throttled_s: how long it had to wait because its CPU quota was used up.
        rss_bytes: memory of processes, without cached files; `mem_bytes` includes these.
        mem_limit_bytes: None if unlimited.
        pids: number of processes and threads.
    """

    cpu_user_s: float
    cpu_system_s: float
    throttled_s: float
    rss_bytes: int
    mem_limit_bytes: int | None
    mem_bytes: int
    mem_peak_bytes: int
    pids: int


class Groups(Protocol):
    """The cgroups of one agent, by name. Every method may raise OSError.

    Attributes:
        kind: CGROUP_1, CGROUP_2 or PROCESS.
        why: the reason if it is only PROCESS.
    """

    kind: str
    why: str

    def make(self, name: str, bounds: Bounds, *, with_cpu: bool = True) -> None:
        """Create a cgroup, or set the limits of an existing one.

        Args:
            with_cpu: False to leave the CPU unlimited until `bound_cpu`.
        """

    def bound_cpu(self, name: str, bounds: Bounds) -> None: ...

    def unbound_cpu(self, name: str, bounds: Bounds) -> None:
        """Undo `bound_cpu` with the same bounds."""

    def resize(self, name: str, bounds: Bounds) -> bool:
        """Change the limits while processes run. None of them is killed by that.

        Returns:
            False if they use more memory than the new limit, and the kernel cannot reclaim it. Then
            the earlier limit stays: retry later.
        """

    def exists(self, name: str) -> bool: ...

    def enter(self, name: str, pid: int = 0) -> None:
        """Move a process there. Its later children start there, too.

        Args:
            pid: 0 for the calling process or, in v1, for the calling thread. That is far cheaper,
                because the kernel need not stop other processes from forking meanwhile.
        """

    def members(self, name: str) -> list[int]:
        """Pids of its live processes; none if there is no such cgroup."""

    def is_clean(self, name: str, mem_bytes_max: int) -> bool:
        """Whether it could serve another task. Call it while its first process is a zombie.

        Then it has no other process, not even in a cgroup below it, is charged with little memory,
        and the kernel has never killed in it for its limit.
        """

    def end_all(self, name: str) -> bool:
        """Kill all its processes, also frozen ones. True if it is empty.

        Repeat it until then, because killed processes need some time to exit.
        """

    def freeze(self, name: str, frozen: bool) -> None:
        """Pause or resume all its processes. That outlasts the launcher."""

    def is_frozen(self, name: str) -> bool: ...

    def memory(self, name: str) -> Memory: ...

    def usage(self, name: str) -> Usage: ...

    def remove(self, name: str) -> bool:
        """False if it is not empty yet. True if there is no such cgroup."""

    def names(self) -> list[str]:
        """All cgroups of tasks, also those of earlier launchers."""

    def enter_own(self) -> None:
        """Move this process out of the agent's cgroup, so that it survives when that is killed."""

    def close(self) -> None:
        """Remove the parent directories, if no cgroup is left in them."""
