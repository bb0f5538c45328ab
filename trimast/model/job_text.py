"""Reads the description of a job: the same names in TOML files, JSON and command line options."""

from collections.abc import Mapping
from typing import Any, Final

from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network
from trimast.model.cron import Cron, check_cron
from trimast.model.filling_in import has_place
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.job import Constraint, Dependency, JobInfo, UpdatePace
from trimast.model.job_choices import COUNT_MAX, PORTS_MAX, Overlap, Placement
from trimast.model.job_fields import (
    Fields,
    bool_of,
    integer_from,
    milli_of,
    pairs_of,
    table_of,
    text_of,
    texts_of,
)
from trimast.model.job_names import ANY_END
from trimast.model.job_rules import check_job
from trimast.model.ports import variable_of
from trimast.model.resources import Resources
from trimast.model.resources_text import resources_from_text
from trimast.model.task import TaskInfo
from trimast.model.uri import Uri

LATE_MAX_LEAST_MS: Final = 60_000
ALWAYS: Final = "always"
_OWN_PORT: Final = 1
"""Stands for the port that an instance will get."""
_TEMPLATE: Final = TaskId("template")
"""Stands for the ids of all tasks of the job."""


def job_from_fields(fields: Mapping[str, Any]) -> JobInfo:
    """
    Raises:
        ValueError: a field is unknown or invalid; the text names it.
    """
    table = Fields(fields)
    is_service = table.take("service", bool_of, default=False)
    is_together = table.take("together", bool_of, default=False)
    no_items: tuple[str, ...] = ()
    items = table.take("items", _items, no_items)
    named_count = table.take("count", integer_from(1, COUNT_MAX), None)
    ports = table.take("ports", integer_from(0, PORTS_MAX), 0)
    no_health: tuple[HealthCheck | None, int | None] = None, None
    health, health_port = table.take("health", lambda value: _health(value, ports), no_health)
    template = _template(table, health)
    job = JobInfo(
        name=JobName(table.take("name", text_of, "")),
        template=template,
        count=named_count or len(items) or 1,
        items=items,
        at_once=table.take("at_once", integer_from(1, COUNT_MAX), COUNT_MAX),
        is_service=is_service,
        retries=table.take("retries", _retries, None if is_service else 0),
        max_failed=table.take(
            "max_failed", integer_from(0, COUNT_MAX), 0 if is_together else COUNT_MAX
        ),
        lost_after_ms=table.duration(
            "lost_after", 13_000 if is_service else 28_000, may_be_never=True
        ),
        priority=table.take("priority", integer_from(-100, 100), 0),
        where=table.take("where", _constraints, ()),
        placement=table.take("place", _placement, _default_placement(is_service=is_service)),
        per_agent=table.take("per_agent", integer_from(1, 10_000), None),
        role=table.take("role", text_of, DEFAULT_ROLE),
        after=table.take("after", _dependencies, ()),
        ports=ports,
        health_port=health_port,
        is_together=is_together,
        update=table.take("update", _update, UpdatePace()),
        cron=table.take("cron", _cron, None),
        # A single command may use `{}` for itself, as `find -exec` does.
        is_filled_in=(bool(items) or named_count is not None) and has_place(template.command),
    )
    table.refuse_rest()
    check_job(job)
    return job


def _default_placement(*, is_service: bool) -> Placement:
    return Placement.SPREAD if is_service else Placement.PACK


def _items(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list):
        raise ValueError(f"must be a list of texts or numbers, not {value!r}")
    return tuple(str(item) if _is_number(item) else text_of(item) for item in value)


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _template(table: Fields, health: HealthCheck | None) -> TaskInfo:
    command = table.take("command", _command, None)
    if command is None:
        raise ValueError("command: is missing; a list is a program and its arguments")
    value, arguments = command
    resources = Resources.of(
        {
            "cpus": table.take("cpus", milli_of, 100),
            "mem": table.take("mem_mib", milli_of, 32_000),
        }
    )
    image = table.take("image", text_of, "")
    return TaskInfo(
        task_id=_TEMPLATE,
        name="",
        agent_id=AgentId(""),
        resources=resources + table.take("resources", _resources, Resources()),
        command=CommandInfo(
            value,
            shell=not arguments,
            arguments=arguments,
            environment=table.take("env", pairs_of, ()),
            user=table.take("user", text_of, ""),
            uris=table.take("uris", _uris, ()),
        ),
        kill_grace_ms=table.duration("kill_grace", None),
        labels=table.take("labels", pairs_of, ()),
        container=_container(image, table.take("network", _network, Network.HOST)),
        health_check=health,
        max_completion_ms=table.duration("time_limit", None),
    )


def _container(image: str, network: Network) -> ContainerInfo | None:
    if image:
        return ContainerInfo(image=ImageInfo(image, network=network))
    return None if network is Network.HOST else ContainerInfo(network=network)


def _cron(value: Any) -> Cron:
    """Only the times, or a table."""
    table = Fields({"at": value} if isinstance(value, str) else table_of(value), "cron.")
    usual = Cron("")
    cron = Cron(
        at=table.take("at", text_of, ""),
        zone=table.take("zone", text_of, usual.zone),
        overlap=table.take("overlap", _overlap, usual.overlap),
        late_max_ms=table.duration("late_max", usual.late_max_ms) or 0,
    )
    table.refuse_rest()
    check_cron(cron)
    if cron.late_max_ms < LATE_MAX_LEAST_MS:
        raise ValueError("late_max: must be at least 1m")
    return cron


def _overlap(value: Any) -> Overlap:
    names = [overlap.value for overlap in Overlap]
    if value not in names:
        raise ValueError(f"must be one of {', '.join(names)}, not {value!r}")
    return Overlap(value)


def _update(value: Any) -> UpdatePace:
    table = Fields(table_of(value), "update.")
    usual = UpdatePace()
    pace = UpdatePace(
        at_once=table.take("at_once", integer_from(1, 10_000), usual.at_once),
        healthy_ms=table.duration("healthy_for", usual.healthy_ms) or 0,
    )
    table.refuse_rest()
    return pace


def _health(value: Any, ports: int) -> tuple[HealthCheck, int | None]:
    """The check, and which port of the instance it probes; None if its number is in the check."""
    table = Fields(table_of(value), "health.")
    http = table.take("http", text_of, "")
    command = table.take("command", text_of, "")
    usual: tuple[int, int | None] = (_OWN_PORT, 0) if ports and not command else (0, None)
    port, own_port = table.take("port", lambda value: _port(value, ports), usual)
    if http:
        probe = Probe(ProbeKind.HTTP, port=port, path=http)
    elif command:
        probe = Probe(ProbeKind.COMMAND, command=CommandInfo(command))
    else:
        probe = Probe(ProbeKind.TCP, port=port)
    if not command and not port:
        raise ValueError("port: is missing")
    check = Check(
        probe,
        delay_ms=table.duration("delay", Check(probe).delay_ms) or 0,
        interval_ms=table.duration("interval", Check(probe).interval_ms) or 0,
        timeout_ms=table.duration("timeout", Check(probe).timeout_ms) or 0,
    )
    health = HealthCheck(
        check,
        failures_max=table.take(
            "failures", integer_from(1, 1_000), HealthCheck(check).failures_max
        ),
        grace_ms=table.duration("grace", HealthCheck(check).grace_ms) or 0,
    )
    table.refuse_rest()
    return health, own_port


def _port(value: Any, ports: int) -> tuple[int, int | None]:
    """A number; or the name of one of the instance's own ports, such as PORT1."""
    names = [variable_of(position) for position in range(ports)]
    if value in names:
        return _OWN_PORT, names.index(value)
    if isinstance(value, str):
        known = f"one of {', '.join(names)}" if names else "a number, because `ports` is 0"
        raise ValueError(f"must be {known}, not {value!r}")
    return integer_from(1, 65_535)(value), None


def _retries(value: Any) -> int | None:
    return None if value == ALWAYS else integer_from(0, 1_000)(value)


def _command(value: Any) -> tuple[str, tuple[str, ...]]:
    """The program or shell line, and the arguments; none for a shell line."""
    if isinstance(value, str):
        arguments: tuple[str, ...] = ()
        value = text_of(value)
    else:
        arguments = texts_of(value)
        value = arguments[0] if arguments else ""
    if not value:
        raise ValueError("must not be empty")
    return value, arguments


def _resources(value: Any) -> Resources:
    if isinstance(value, dict):
        return Resources.of({text_of(name): milli_of(amount) for name, amount in value.items()})
    return resources_from_text(text_of(value))


def _uris(value: Any) -> tuple[Uri, ...]:
    if not isinstance(value, list):
        raise ValueError(f"must be a list, not {value!r}")
    return tuple(Uri(text_of(item)) if isinstance(item, str) else _uri(item) for item in value)


def _uri(value: Any) -> Uri:
    table = Fields(table_of(value))
    uri = Uri(
        table.take("value", text_of, ""),
        executable=table.take("executable", bool_of, default=False),
        extract=table.take("extract", bool_of, default=True),
        cache=table.take("cache", bool_of, default=False),
        output_file=table.take("output_file", text_of, ""),
    )
    table.refuse_rest()
    return uri


def _network(value: Any) -> Network:
    if text_of(value) not in {network.value for network in Network}:
        raise ValueError(f"must be host or none, not {value!r}")
    return Network(value)


def _placement(value: Any) -> Placement:
    names = [placement.value for placement in Placement]
    if value not in names:
        raise ValueError(f"must be one of {', '.join(names)}, not {value!r}")
    return Placement(value)


def _constraints(value: Any) -> tuple[Constraint, ...]:
    return tuple(constraint_from_text(text) for text in texts_of(value))


def _dependencies(value: Any) -> tuple[Dependency, ...]:
    return tuple(
        Dependency(JobName(text.removesuffix(ANY_END)), text.endswith(ANY_END))
        for text in texts_of(value)
    )


def constraint_from_text(text: str) -> Constraint:
    """
    Raises:
        ValueError: the text is no constraint.
    """
    name, equals, wanted = text.partition("=")
    is_negated = name.endswith("!") if equals else name.startswith("!")
    name = name.strip("!").strip()
    if not name or (equals and not wanted.strip()):
        raise ValueError(f"{text!r} is no constraint; write it like rack=r1, os!=old or ssd")
    return Constraint(name, wanted.strip() if equals else None, is_negated)
