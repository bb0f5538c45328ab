"""Assigns dedicated GPUs to tasks.

A task keeps its GPUs until it finishes, even across agent restarts.
"""

from typing import Final

from agent.effects import AgentEffect
from agent.events import GpusChecked
from agent.isolation.gpu_neighbours import nearest
from agent.state import AgentState
from trimast.model.agent_link import BrokenGpus
from trimast.model.resources import Resources
from trimast.model.status_update import GPUS_LABEL
from trimast.model.task import TaskInfo

GPU_VARIABLES: Final = (
    "TRIMAST_GPUS",
    "CUDA_VISIBLE_DEVICES",
    "NVIDIA_VISIBLE_DEVICES",
    "ROCR_VISIBLE_DEVICES",
)
"""CUDA, the container tools of NVIDIA, and ROCm each read one of these."""


class TooFewGpus(Exception):
    """Fewer GPUs are free than the task needs."""


def on_gpus_checked(state: AgentState, event: GpusChecked) -> list[AgentEffect]:
    """Record the result of a GPU check.

    Tasks on a broken GPU keep running: they may no longer need it, or may save their work.
    """
    state.gpu_places = dict(event.places)
    if event.broken == state.broken_gpus:
        return []
    state.broken_gpus = event.broken
    if state.link is None:
        return []  # The next hello contains them.
    return [BrokenGpus(state.link.link_id, event.broken)]


def choose_gpus(state: AgentState, needed: Resources) -> tuple[str, ...]:
    """Return free, healthy GPUs that are close to each other, or raise TooFewGpus.

    The result is empty if the agent only counts `gpus` and manages no devices.
    """
    number = -(-needed.amounts.scalar_milli("gpus") // 1_000)
    if not number or not state.rules.gpus:
        return ()
    unavailable = gpus_in_use(state).union(each.gpu for each in state.broken_gpus)
    free = [gpu for gpu in state.rules.gpus if gpu not in unavailable]
    if len(free) < number:
        why = f"{number} GPUs are needed, and the agent has {len(free)} free ones"
        raise TooFewGpus(f"{why} that work" if state.broken_gpus else why)
    return nearest(free, number, state.gpu_places)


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
        *((name, ",".join(gpus)) for name in GPU_VARIABLES),
    )


def hiding_variables(state: AgentState, info: TaskInfo) -> tuple[tuple[str, str], ...]:
    """Return the environment variables that hide all GPUs from a task that requested none.

    CUDA and ROCm would otherwise use the first GPU. A container sees only its own devices anyway.
    """
    has_image = info.container is not None and info.container.image is not None
    if not state.rules.has_gpus or has_image or info.resources.amounts.scalar_milli("gpus"):
        return ()
    return tuple((name, "") for name in GPU_VARIABLES)


def gpu_labels(gpus: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Return the labels that list a task's GPUs in its reports and for its executor."""
    return ((GPUS_LABEL, ",".join(gpus)),) if gpus else ()
