"""Translates the terms of a request to the fields of a job."""

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from enum import Enum, auto
from typing import Any, Final, TypeVar

from trimast.jobs.slurm.options import Treatment
from trimast.jobs.slurm.terms import Precedence, Term, Untranslatable
from trimast.model.jobs.choices import SLURM_MAIL
from trimast.model.units import duration_ms, parse_size_mib
lazy from trimast.model.notifications import is_mail_address
lazy from trimast.model.times import resolve_begin

_DEPENDENCY_SUFFIXES: Final = {"afterok": "", "afterany": ":any"}
_MAIL_EVENTS: Final = {
    "NONE": (),
    "BEGIN": ("start",),
    "END": ("end",),
    "ALL": ("start", "end"),
    **dict.fromkeys(("FAIL", "TIME_LIMIT", "INVALID_DEPEND"), ("fail",)),
}
_NICE_MAX: Final = 100
_TASK_OPTIONS: Final = ("ntasks", "ntasks-per-node", "tasks-per-node", "ntasks-per-gpu")
_Value = TypeVar("_Value")


class Layout(Enum):
    """The way in which Slurm's nodes and tasks become instances."""

    SINGLE = auto()
    """There is only one task."""
    NODE = auto()
    """One instance has the resources of all tasks, and its program starts them."""
    NODES = auto()
    """Each node is an instance. The command runs on the first, and starts the tasks."""
    SCRIPT = auto()
    """Like NODES, and the caller handles the options that only scripts have."""
    GANG = auto()
    """Each task is an instance."""


_WITH_NODES: Final = (Layout.NODES, Layout.SCRIPT)
ListAgents = Callable[[], Sequence[tuple[float, float]]]


def choose_layout(terms: Iterable[Term], explicit: Mapping[str, Any]) -> Layout:
    """Return the layout for a command that is not a Slurm script."""
    counts = (term.value for term in terms if term.option.name in ("nodes", *_TASK_OPTIONS))
    if explicit.get("nodes") or any(count != "1" for count in counts):
        return Layout.NODES
    return Layout.SINGLE


class Request:
    """The meaning of a list of terms. Raises Untranslatable.

    Args:
        explicit: Job fields that the user has set. They override the terms for the same purpose.
        list_agents: Returns the CPUs and GPUs of each agent, for tasks without a number of nodes.

    Attributes:
        fields: The translated fields together with the explicit ones.
        warnings: A line for each term that has no effect.
    """

    def __init__(
        self,
        terms: Iterable[Term],
        explicit: Mapping[str, Any],
        layout: Layout,
        list_agents: ListAgents = list,
    ) -> None:
        self._explicit = {name: value for name, value in explicit.items() if value is not None}
        self._layout = layout
        self._terms = [term for term in terms if not self._is_overridden(term)]
        self._terms.sort(key=lambda term: term.precedence)
        self.fields: dict[str, Any] = {}
        self.warnings: list[str] = []
        self._check_treatments()
        self.nodes: int = self.parse("nodes", _parse_nodes) or self._explicit.get("nodes", 1)
        self.tasks_per_node = 1
        self.tasks = self._count_tasks(list_agents)
        self._check_layout()
        self._translate_resources()
        self._translate_policy()
        self._add_explicit_fields()
        self._translate_mail()

    def find(self, *names: str) -> Term | None:
        """Return the term that decides among these options: the last of the highest precedence."""
        return next((term for term in reversed(self._terms) if term.option.name in names), None)

    def parse(self, name: str, parser: Callable[[str], _Value]) -> _Value | None:
        """Return the parsed value of an option, or None if the request lacks it."""
        term = self.find(name)
        if term is None:
            return None
        with term.parsing() as value:
            return parser(value)

    @property
    def has_task_count(self) -> bool:
        return self.find(*_TASK_OPTIONS) is not None or "ntasks" in self._explicit

    @property
    def has_cpu_count(self) -> bool:
        return self.find("cpus-per-task", "cpus-per-gpu", "mincpus") is not None

    @property
    def _has_node_count(self) -> bool:
        return self.find("nodes") is not None or "nodes" in self._explicit

    def _is_overridden(self, term: Term) -> bool:
        return term.option.field in self._explicit and term.precedence < Precedence.COMMAND_LINE

    def _check_treatments(self) -> None:
        errors = []
        for term in self._terms:
            note = term.option.note.replace("`", "")
            treatment = term.option.treatment
            if treatment is Treatment.HARMLESS:
                self.warnings.append(f"{term.origin}: {note}")
            elif treatment is Treatment.REFUSED:
                errors.append(f"{term.origin}: is not supported; {note}")
            elif treatment is Treatment.SCRIPT and self._layout is not Layout.SCRIPT:
                errors.append(f"{term.origin}: applies only to Slurm scripts ({note})")
        if errors:
            raise Untranslatable("\n".join(errors))

    def _count_tasks(self, list_agents: ListAgents) -> int:
        """Return the number of all tasks, and complete `nodes` and `tasks_per_node`."""
        total: int | None = self.parse("ntasks", parse_count) or self._explicit.get("ntasks")
        per_node = None
        if term := self.find("ntasks-per-node", "tasks-per-node"):
            per_node = self.parse(term.option.name, parse_count)
        if total is None:
            per_gpu = self.parse("ntasks-per-gpu", parse_count) or 0
            gpus, _ = self._count_gpus()
            self.tasks_per_node = math.ceil(per_gpu * gpus) or per_node or 1
            return self.tasks_per_node * self.nodes
        if per_node:  # Beside a total, this is a maximum.
            self.nodes = max(self.nodes, math.ceil(total / per_node))
        elif total > 1 and not self._has_node_count:
            self.nodes = self._choose_nodes(total, list_agents())
        if self._layout in _WITH_NODES:
            self.nodes = min(self.nodes, total)  # As in Slurm, no node is left without a task.
        self.tasks_per_node = math.ceil(total / self.nodes)
        if self._layout is Layout.GANG and total % self.nodes:
            raise self._refuse(["ntasks"], f"must be a multiple of the {self.nodes} nodes")
        return total

    def _choose_nodes(self, tasks: int, agents: Sequence[tuple[float, float]]) -> int:
        """Return the fewest nodes on which the agents can run the tasks, or 1 if they cannot."""
        if "cpus" in self._explicit:
            return 1
        cpus = self.parse("cpus-per-task", _parse_cpus) or 1
        gpus = self.parse("gpus-per-task", lambda text: _parse_gres(f"gpu:{text}")["gpu"][0])
        capacities = [
            min(agent_cpus // cpus, agent_gpus // gpus if gpus else tasks)
            for agent_cpus, agent_gpus in agents
        ]
        for nodes, capacity in enumerate(sorted(capacities, reverse=True), 1):
            if nodes * capacity >= tasks:
                return nodes
        return 1

    def _check_layout(self) -> None:
        if self.nodes > 1 and self._layout in (Layout.SINGLE, Layout.NODE):
            raise self._refuse(
                ["nodes", *_TASK_OPTIONS],
                f"needs {self.nodes} nodes, but this job runs on one; request one node, or use"
                f" `trimast submit --nodes {self.nodes}`",
            )
        if self.tasks_per_node > 1 and self._layout is Layout.SINGLE:
            raise self._refuse(
                _TASK_OPTIONS,
                "this job has one task; for several, use `trimast submit --ntasks N` with srun",
            )

    def _refuse(self, names: Sequence[str], reason: str) -> Untranslatable:
        origins = (term.origin for term in map(self.find, names) if term)
        return Untranslatable(f"{', '.join(origins)}: {reason}")

    def _count_gpus(self) -> tuple[float, str]:
        """Return the number of GPUs of a node, and their type or ""."""
        if "gpus" in self._explicit:
            return math.ceil(self._explicit["gpus"]), ""  # A script sees a share as one GPU.
        candidates = [(Precedence.DEFAULT, 0.0, "")]
        for term in filter(
            None, map(self.find, ("gpus", "gpus-per-node", "gpus-per-task", "gres"))
        ):
            name = term.option.name
            with term.parsing() as value:
                resources = _parse_gres(value if name == "gres" else f"gpu:{value}")
                if name != "gres" and len(resources) > 1:
                    raise ValueError("a job can have only one type of GPU")
            if "gpu" not in resources:
                continue
            count, gpu_type = resources["gpu"]
            per_node = {"gpus": count / self.nodes, "gpus-per-task": count * self.tasks_per_node}
            candidates.append((term.precedence, per_node.get(name, count), gpu_type))
        precedence, gpus, _ = max(candidates)
        return gpus, max(gpu_type for rank, _, gpu_type in candidates if rank == precedence)

    def _choose_amount(self, factors: Mapping[str, float], parser: Callable[[str], float]) -> float:
        """Return the amount of a node, given the factor of each option that can set it, or 0.

        Among the terms of the highest precedence, the largest amount satisfies all.
        """
        terms = list(filter(None, map(self.find, factors)))
        precedence = max((term.precedence for term in terms), default=None)
        amount = 0.0
        for term in terms:
            if term.precedence != precedence:
                continue
            with term.parsing() as value:
                factor = factors[term.option.name]
                if not factor:
                    raise ValueError("the job requests no GPU; add --gpus")
                amount = max(amount, factor * parser(value))
        return amount

    def _translate_resources(self) -> None:
        tasks = self.tasks_per_node
        instances = tasks if self._layout is Layout.GANG else 1
        gpus, gpu_type = self._count_gpus()
        if per_gpu := self.parse("ntasks-per-gpu", parse_count):
            gpus = gpus or math.ceil(tasks / per_gpu)
        if self._layout in _WITH_NODES:
            gpus = math.ceil(gpus)
        if gpus % instances:
            raise self._refuse(
                ["gpus", "gpus-per-node", "gres", "ntasks-per-gpu"],
                f"the GPUs of a node must be a multiple of its tasks ({tasks})",
            )
        cpus = self._choose_amount({"cpus-per-task": tasks, "cpus-per-gpu": gpus}, _parse_cpus)
        if not cpus and self._layout is not Layout.SINGLE:
            cpus = tasks
        cpus = max(cpus, self.parse("mincpus", parse_count) or 0)
        cpus = self._explicit.get("cpus", cpus)
        memory_factors = {"mem": 1, "mem-per-cpu": cpus or 1, "mem-per-gpu": gpus}
        memory_mib = self._choose_amount(memory_factors, _parse_memory)
        others = self.parse("gres", _parse_gres) or {}
        resources = {name: count / instances for name, (count, _) in others.items() if count}
        resources.pop("gpu", None)
        if disk_mib := self.parse("tmp", parse_size_mib):
            resources["disk"] = math.ceil(disk_mib / instances)
        constraints = self.parse("constraint", _parse_features) or []
        if gpus and gpu_type:
            constraints.append(f"gpu_type={gpu_type}")
        self._set(
            cpus=round(cpus / instances, 3),
            memory=math.ceil(memory_mib / instances),
            gpus=int(gpus // instances),
            resources=resources,
            constraints=constraints,
        )
        if self._layout is Layout.NODES or (self._layout is Layout.SCRIPT and self.nodes > 1):
            self._set(nodes=self.nodes, ntasks=self.has_task_count and self.tasks)
        elif self.nodes * instances > 1:
            self._set(gang=True, max_per_agent=instances)

    def _translate_policy(self) -> None:
        requeue = self.find("requeue", "no-requeue")
        is_at_most_once = requeue is not None and requeue.option.name == "no-requeue"
        if is_at_most_once and (self.nodes > 1 or self.fields.get("gang")):
            raise self._refuse(["no-requeue"], "a gang that loses a machine always starts again")
        memory = self.find("mem", "mem-per-cpu", "mem-per-gpu")
        whole = self.find("exclusive") or (memory and _means_all_memory(memory.value) and memory)
        if whole and self.fields.get("max_per_agent", 1) > 1:
            raise self._refuse([whole.option.name], "each task of this job would take an agent")
        self._set(
            exclusive=bool(whole),
            time_limit=self.parse("time", _parse_time),
            after=self._list_dependencies(),
            begin=self.parse("begin", _parse_begin),
            cwd=self.parse("chdir", str),
            priority=self.parse("nice", _nice_to_priority),
            at_most_once=is_at_most_once,
            labels=self.parse("comment", lambda comment: {"comment": comment}),
            user=self.parse("uid", str),
        )

    def _translate_mail(self) -> None:
        """Set the fields for mail. As in Slurm, mail that cannot be sent fails no submission."""
        user = self.find("mail-user")
        kind = self.find("mail-type")
        if user is None and kind is None:
            return
        events = self.fields.get("notify_on") or self._list_mail_events()
        addresses = [] if user is None else user.value.split(",")
        if not events:
            return
        if self.fields.get("notify"):
            self.fields |= {"notify": [*self.fields["notify"], *addresses], "notify_on": events}
        elif addresses and all(map(is_mail_address, addresses)):
            self.fields.pop("notify_on", None)
            self.fields[SLURM_MAIL] = {"notify": addresses, "notify_on": events}
        elif term := user or kind:
            self.warnings.append(
                f"{term.origin}: needs an address, as in --mail-user=ada@example.org"
            )

    def _list_mail_events(self) -> list[str]:
        """Return `notify_on`. The option can be repeated within one source."""
        terms = [term for term in self._terms if term.option.name == "mail-type"]
        if not terms:
            return ["end"]
        events: set[str] = set()
        for term in (term for term in terms if term.precedence == terms[-1].precedence):
            for name in term.value.upper().split(","):
                if name not in _MAIL_EVENTS:
                    self.warnings.append(f"{term.origin}: no mail is sent for {name}")
                events.update(_MAIL_EVENTS.get(name, ()))
        return sorted(events)

    def _list_dependencies(self) -> list[str]:
        """Return `after`. Like `--after`, the option can be repeated within one source."""
        terms = [term for term in self._terms if term.option.name == "dependency"]
        after = []
        for term in terms:
            if term.precedence == terms[-1].precedence:
                with term.parsing() as value:
                    after += _parse_dependencies(value)
        return after

    def _set(self, **fields: Any) -> None:
        self.fields |= {name: value for name, value in fields.items() if value}

    def _add_explicit_fields(self) -> None:
        for name, value in self._explicit.items():
            if name in ("nodes", "ntasks") and self._layout in _WITH_NODES:
                continue  # They are a part of the translation.
            translated = self.fields.get(name)
            if isinstance(translated, list):
                self.fields[name] = [*translated, *value]
            elif isinstance(translated, dict) and isinstance(value, str):
                self.fields[name] = _join_resources(translated, value)
            elif isinstance(translated, dict):
                self.fields[name] = {**translated, **value}
            else:
                self.fields[name] = value


def format_warning(lines: Iterable[str]) -> str:
    """Return one warning for all that differs from Slurm."""
    return "\n  ".join(["these parts of the request have no effect on Trimast:", *lines])


def parse_count(text: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", text) or not int(text):
        raise ValueError("must be a whole number, and at least 1")
    return int(text)


def _join_resources(translated: Mapping[str, float], explicit: str) -> str:
    names = {part.partition(":")[0].strip() for part in explicit.split(";")}
    parts = [f"{name}:{amount}" for name, amount in translated.items() if name not in names]
    return ";".join([*parts, explicit])


def _parse_nodes(text: str) -> int:
    """Return the minimum of `N` or `MIN-MAX`."""
    return min(map(parse_count, text.split("-", 1)))


def _parse_cpus(text: str) -> float:
    if not re.fullmatch(r"[0-9]{0,9}\.?[0-9]{1,20}", text) or float(text) < 0.001:
        raise ValueError("must be a number of CPUs, and at least 0.001")
    return float(text)


def _parse_memory(text: str) -> float:
    return 0 if _means_all_memory(text) else parse_size_mib(text)


def _means_all_memory(text: str) -> bool:
    return text.upper().rstrip("KMGTB") == "0"


def _parse_gres(text: str) -> dict[str, tuple[int, str]]:
    """Return the count and the type of each resource in a list such as `gpu:a100:2,fpga`."""
    resources: dict[str, tuple[int, str]] = {}
    if text.lower() in ("", "none"):
        return resources
    for entry in text.split(","):
        name, *parts = entry.removeprefix("gres:").removeprefix("gres/").split(":")
        is_fraction = name == "gpu" and parts and re.fullmatch(r"\d*\.\d+", parts[-1])
        if is_fraction or name in ("shard", "mps"):
            raise ValueError(
                "cannot request a part of a GPU;"
                " remove this option, and use: trimast submit --gpus 0.5"
            )
        count = 1
        if parts and parts[-1].isdecimal():
            count = int(parts.pop())
        resource_type = ":".join(parts)
        is_gpu_type = name == "gpu" and re.fullmatch(r"\w[\w.-]*", resource_type)
        if not name.isidentifier() or name in resources or (parts and not is_gpu_type):
            raise ValueError("must name each resource once, as NAME:COUNT or gpu:TYPE:COUNT")
        resources[name] = (count, resource_type)
    return resources


def _parse_features(text: str) -> list[str]:
    """Return the constraints for `a&b`, `a|b` or `(a|b)&c`."""
    terms = text.replace("&", " ").replace(",", " ").split()
    constraints = []
    for term in terms:
        is_grouped = term[0] + term[-1] in ("()", "[]")
        constraint = term[1:-1] if is_grouped else term
        is_ambiguous = "|" in term and len(terms) > 1 and not is_grouped
        if is_ambiguous or set(constraint) & set("*[]()"):
            raise ValueError("must have the form a&b, a|b or (a|b)&c; counts are not supported")
        constraints.append(constraint)
    return constraints


def _parse_time(text: str) -> str | None:
    """Return a duration, or None for no limit."""
    if text.lower() in ("-1", "infinite", "unlimited"):
        return None
    if text.replace(".", "", 1).isdecimal():
        text += "m"
    if not duration_ms(text):
        return None
    return text


def _parse_begin(text: str) -> str:
    return resolve_begin(text, datetime.now())  # noqa: DTZ005 - It adds the zone.


def _parse_dependencies(text: str) -> list[str]:
    after = []
    for condition in text.split(","):
        kind, *names = condition.split(":")
        if kind not in _DEPENDENCY_SUFFIXES or not names or not all(names) or "?" in condition:
            raise ValueError("only afterok:JOB and afterany:JOB are supported, as with --after")
        after += [name + _DEPENDENCY_SUFFIXES[kind] for name in names]
    return after


def _nice_to_priority(text: str) -> int:
    if not re.fullmatch("([+-]?[0-9]{1,10})?", text):
        raise ValueError("must be a whole number")
    nice = int(text or _NICE_MAX)
    return -max(-_NICE_MAX, min(nice, _NICE_MAX))
