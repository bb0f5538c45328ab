"""The interface to cgroups, which is the same for v1 and v2."""

from typing import Final, Protocol

from msgspec import Struct

CGROUP_1: Final = "cgroup1"
CGROUP_2: Final = "cgroup2"
PROCESS: Final = "process"

LAUNCHER: Final = "launcher"
"""The name of the launcher's own cgroup."""
PERIOD_US: Final = 100_000
"""A CPU quota applies to each period of this length."""

Device = tuple[int, int]
"""Major and minor number of a character device."""


class Bounds(Struct, frozen=True):
    """The limits of a cgroup. None means unlimited.

    Attributes:
        cpu_shares: The weight under CPU contention, 1024 per core.
        cpu_quota_us: The CPU time per `PERIOD_US`.
        mem_bytes: The hard limit, beyond which the kernel kills processes of the cgroup.
        mem_soft_bytes: Under memory pressure, the kernel reclaims only memory beyond this.
        pids_max: The maximum number of processes and threads.
        closed_devices: The devices that its processes cannot open. A resize does not change them.
        survives_oom: Its other processes continue if the kernel kills one for lack of memory.
    """

    cpu_shares: int
    cpu_quota_us: int | None = None
    mem_bytes: int | None = None
    mem_soft_bytes: int | None = None
    pids_max: int | None = None
    closed_devices: tuple[Device, ...] = ()
    survives_oom: bool = False

    def check(self) -> None:
        """Raise ValueError if a limit is negative."""
        for name in self.__struct_fields__:
            value = getattr(self, name)
            if isinstance(value, int) and value < 0:
                raise ValueError(f"{name} must not be negative, but is {value}")


class Memory(Struct, frozen=True):
    """The memory statistics of a cgroup, in bytes.

    Attributes:
        limit: None if unlimited.
    """

    limit: int | None
    usage: int
    peak: int


class Usage(Struct, frozen=True):
    """The resource usage of a cgroup.

    Attributes:
        cpu_user_s, cpu_system_s: The CPU time of all processes that were ever in the cgroup.
        throttled_s: The time spent throttled by the CPU quota.
        rss_bytes: Process memory without the page cache, which `mem_bytes` includes.
        mem_limit_bytes: None if unlimited.
        pids: The number of processes and threads.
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
        reason: Why cgroups are unavailable, if `kind` is PROCESS.
    """

    kind: str
    reason: str

    def make(self, name: str, bounds: Bounds) -> None:
        """Create a cgroup, or set the limits of an existing one."""

    def resize(self, name: str, bounds: Bounds) -> bool:
        """Change the limits of a cgroup without killing any of its processes.

        Returns:
            False if they use more memory than the new limit and the kernel cannot reclaim it. The
                previous limit then remains, and the caller should retry later.
        """

    def exists(self, name: str) -> bool: ...

    def list_entries(self, name: str) -> list[str]:
        """Return the files to which a process with one thread writes "0" to enter a cgroup.

        Moving another process would cost far more, because the kernel then blocks all forks.
        """

    def members(self, name: str) -> list[int]:
        """Return the pids of a cgroup's live processes, or [] if it does not exist."""

    def kill_all(self, name: str) -> bool:
        """Kill all processes of a cgroup, even frozen ones, and return whether it is empty.

        Repeat the call until it is, because killed processes take some time to exit.
        """

    def freeze(self, name: str, frozen: bool) -> None:
        """Freeze or thaw a cgroup. The state outlives the launcher."""

    def is_frozen(self, name: str) -> bool: ...

    def memory(self, name: str) -> Memory: ...

    def count_oom_kills(self, name: str, *, with_children: bool) -> int:
        """Return how many processes the kernel has killed for lack of memory.

        Args:
            with_children: False if the cgroups below it may be left out, which is cheaper.
        """

    def usage(self, name: str) -> Usage: ...

    def open_peak(self, name: str) -> int:
        """Open the file with a cgroup's peak memory, which a write resets; -1 if there is none."""

    def cpu_us(self, name: str, *, has_container: bool = False) -> int | None:
        """Return the CPU time of all processes that were ever in a cgroup, if it is counted.

        Args:
            has_container: True if podman has created the cgroup in all hierarchies.
        """

    def remove(self, name: str) -> bool:
        """Remove a cgroup if it exists. Return False if it is not empty yet."""

    def names(self) -> list[str]:
        """Return the names of all task cgroups, including those of earlier launchers."""

    def enter_own(self) -> None:
        """Move this process out of the agent's cgroup, so that it survives when that is killed."""

    def close(self) -> None:
        """Remove the parent directories, if no cgroup is left in them."""
