"""Assigns GPUs to tasks, and prefers GPUs with a fast interconnect.

A task keeps its GPUs until it finishes, even across agent restarts.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.events import GpusChecked
from trimast.agent.core.state import AgentState
from trimast.model.agent_link import BrokenGpus
from trimast.model.gpu_shares import GPU_MILLI, NO_SLOT, share_in
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import Resources, milli_text
from trimast.model.status_update import GPUS_LABEL
from trimast.model.task import TaskInfo

_COMMON_VARIABLES: Final = ("TRIMAST_GPUS", "CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES")
GPU_VARIABLES: Final = (*_COMMON_VARIABLES, "ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES")
"""All variables that list a task's GPUs. The runtime adds the last two on machines of AMD."""


class TooFewGpus(Exception):
    """Fewer GPUs are free than the task needs."""


def on_gpus_checked(state: AgentState, event: GpusChecked) -> list[AgentEffect]:
    """Record the result of a GPU check.

    Tasks on a broken GPU keep running: they may no longer need it, or may save their work.
    """
    state.gpu_topology = dict(event.topology)
    if event.broken == state.broken_gpus:
        return []
    state.broken_gpus = event.broken
    if state.link is None:
        return []  # The next hello contains them.
    return [BrokenGpus(state.link.link_id, event.broken)]


def choose_gpus(state: AgentState, needed: Resources, slot: int = NO_SLOT) -> tuple[str, ...]:
    """Return free, healthy GPUs that are close to each other, or raise TooFewGpus.

    The result is empty if the agent only counts `gpus` and manages no devices.

    Args:
        slot: The slot of a share. Its first task takes a free GPU, and the others join that task.
    """
    number = math.ceil(needed.amounts.scalar_milli("gpus") / 1_000)
    if not number or not state.rules.gpus:
        return ()
    if slot != NO_SLOT and (shared := _join_slot(state, slot, share_in(needed))):
        return shared
    unavailable = gpus_in_use(state).union(broken.gpu for broken in state.broken_gpus)
    free = [gpu for gpu in state.rules.gpus if gpu not in unavailable]
    if len(free) < number:
        reason = f"the task needs {number} GPUs, but only {len(free)} are free"
        if state.broken_gpus:
            reason += " and healthy"
        raise TooFewGpus(reason)
    return nearest(free, number, state.gpu_topology)


def _join_slot(state: AgentState, slot: int, share: int) -> tuple[str, ...]:
    """Return the GPU of a slot, or () if it has none. Raises TooFewGpus if it has no room."""
    live = (task.metadata for task in state.tasks.values() if task.is_live)
    sharing = [metadata for metadata in live if metadata.gpu_slot == slot and metadata.gpus]
    if not sharing:
        return ()
    gpu = sharing[0].gpus[0]
    if any(broken.gpu == gpu for broken in state.broken_gpus):
        raise TooFewGpus(f"the task needs a share of GPU {gpu}, which is broken")
    # Masters that were restored from a backup may not know all tasks of the slot.
    load = sum(share_in(resources_from_text(metadata.resources)) for metadata in sharing)
    if load + share > GPU_MILLI:
        raise TooFewGpus(
            f"the task needs {milli_text(share)} of GPU {gpu}, but {milli_text(load)} is in use"
        )
    return (gpu,)


def gpus_in_use(state: AgentState) -> set[str]:
    of_tasks = {gpu for task in state.tasks.values() if task.is_live for gpu in task.metadata.gpus}
    return of_tasks.union(*(executor.metadata.gpus for executor in state.executors.values()))


def gpu_variables(gpus: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Return the environment variables for a task with these GPUs.

    By default, CUDA numbers the fastest GPU first. NVIDIA's other tools, including those that give
    containers their devices, use PCI bus order.
    """
    if not gpus:
        return ()
    return (
        ("CUDA_DEVICE_ORDER", "PCI_BUS_ID"),
        *((name, ",".join(gpus)) for name in _COMMON_VARIABLES),
    )


def share_variables(info: TaskInfo) -> tuple[tuple[str, str], ...]:
    """Return the environment variable that tells a task its share. Nothing enforces the share."""
    share = share_in(info.resources)
    if not share:
        return ()
    return (("TRIMAST_GPU_SHARE", milli_text(share)),)


def hiding_variables(state: AgentState, info: TaskInfo) -> tuple[tuple[str, str], ...]:
    """Return the environment variables that hide all GPUs from a task that requested none.

    CUDA and ROCm would otherwise use the first GPU. A container sees only its own devices anyway.
    """
    has_image = info.container is not None and info.container.image is not None
    if not state.rules.has_gpus or has_image or info.resources.amounts.scalar_milli("gpus"):
        return ()
    return tuple((name, "") for name in _COMMON_VARIABLES)


def gpu_labels(gpus: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Return the labels that list a task's GPUs in its reports and for its executor."""
    if not gpus:
        return ()
    return ((GPUS_LABEL, ",".join(gpus)),)


# GPUs that are close in the machine's topology exchange data fastest. A GPU's topology path is its
# NUMA node, followed by each PCI bridge. The longer the common prefix of two paths, the closer the
# GPUs are.

TopologyPath = tuple[str, ...]


def nearest(
    free: Sequence[str], number: int, topology: Mapping[str, TopologyPath]
) -> tuple[str, ...]:
    """Return the `number` closest free GPUs, or the first ones if the topology is unknown.

    `free` must contain at least `number` GPUs. Among equally close groups, the one with the fewest
    free GPUs around it wins, so that small tasks leave whole switches and nodes to large tasks.
    """
    by_prefix: dict[TopologyPath, list[str]] = {}
    for gpu in free:
        path = topology.get(gpu, ())
        for length in range(len(path) + 1):
            by_prefix.setdefault(path[:length], []).append(gpu)

    def rank(prefix: TopologyPath) -> tuple[int, list[int]]:
        """Order by the longest prefix, then by the fewest free GPUs at each level upwards."""
        return -len(prefix), [
            len(by_prefix[prefix[:length]]) for length in range(len(prefix), 0, -1)
        ]

    best = min((prefix for prefix, gpus in by_prefix.items() if len(gpus) >= number), key=rank)
    chosen = sorted(by_prefix[best], key=lambda gpu: topology.get(gpu, ()))[:number]
    return tuple(gpu for gpu in free if gpu in chosen)
