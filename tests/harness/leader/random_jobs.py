"""Draws jobs with all of their fields at random, for the property test and the simulator."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from tests.harness.agent.job_tasks import ENVIRONMENT, ENVIRONMENT_URI
from trimast.master.api.jobs.parser import check_launchable
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    ScaleJob,
    SubmitJob,
)
from trimast.master.registry.jobs.secrets import SetSecret
from trimast.master.registry.records import SecretKey
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields

ROLES: Final = ("*", "eng/a", "eng/b", "ml")
SET_SECRET: Final = SetSecret(SecretKey("TOKEN"), b"sealed", is_text=True)
"""Creates the secret that some jobs use."""
CHOICES: Final[Mapping[str, Sequence[Any]]] = {
    "command": (["a"], ["a"], ["b"], None),
    "env": (None, {"A": "{}"}),
    "secrets": (*[None] * 7, ["TOKEN", "TOKEN:file=token"]),
    "cwd": (None, "/"),
    "output": (None, "out"),
    "error": (None, "err"),
    "stdin": (None, None, None, True),
    "terminal": (*[None] * 9, True),
    "user": (None, "nobody"),
    "labels": (None, {"a": "b"}),
    "uris": (None, ["/data"]),
    "outputs": (None, None, ["out-{}"]),
    "checkpoint": (*[None] * 7, "ckpt"),
    "results": (None, None, "s3://bucket"),
    "image": (*[None] * 4, "debian"),
    "args": (*[None] * 19, ["-v"]),
    "volumes": (*[None] * 5, ["/srv/a:/data:shared"]),
    "publish": (*[None] * 9, ["3:3"], ["80"], ["3:80", "81"]),
    "network": (*[None] * 9, "host", "none"),
    "cpus": (0.5, 0.5, 1, 1, 2, 5),
    "memory": (None, 1, 100, 600),
    "memory_limit": (None, None, 100, "1G"),
    "oom_policy": (None, "continue"),
    "calls": (None, None, None, 50),
    "gpus": (*[None] * 6, 0.4, 1),
    "resources": (*[None] * 7, "disk:1"),
    "ports": (0, 0, 0, 1, 3),
    "count": (None, 0, 1, 2, 3, 6, 40),
    "array": (*[None] * 5, "1-4"),
    "items": (*[None] * 5, ["x", "y"]),
    "grid": (*[None] * 11, {"seed": "1-2"}),
    "max_parallel": (None, None, 1, 3),
    "gang": (None, None, None, True),
    "service": (None, None, True),
    "retries": (None, None, 2, "always"),
    "final_exit_codes": (None, None, [1]),
    "scale": (*[None] * 7, {"max": 40}),
    "max_failed": (None, None, 1),
    "time_limit": (None, "1h"),
    "kill_signal": (None, "USR1"),
    "kill_grace": (None, "1s"),
    "lost_after": (None, "1s", "20s", "never"),
    "at_most_once": (None, None, True),
    "health": (None, None, {"command": "true"}),
    "priority": (0, 0, 5, 50),
    "role": ROLES,
    "constraints": (None, None, None, ["rack=a"], ["rack!=a"], ["rack=b|none"]),
    "strategy": (None, "pack", "spread", "balance"),
    "max_per_agent": (None, None, 1, 2),
    "cron": (*[None] * 19, "* * * * *"),
    "update": (
        None,
        {"max_parallel": 2, "min_healthy_time": "1s"},
        {"min_healthy_time": "1s"},
        {"min_healthy_time": "1s", "surge": "never"},
    ),
}
"""The values of each field. None leaves the field out."""
DRAWN_SEPARATELY: Final = ("name", "after", "input_from", "environment", "provenance")
OF_TEAMS: Final = ("shared",)
"""These fields have no effect on a cluster without users."""
NOT_DRAWN: Final = (
    *("replace", "notify", "notify_on", "inherited_env"),
    *("begin", "every_agent", "nodes", "ntasks", "uses", "exclusive"),
)
"""The first four do not affect placement. The oracles do not model the others, which have their
own tests."""
_WITH_ENVIRONMENT: Final = {
    "uris": [ENVIRONMENT_URI],
    "environment": {"digest": ENVIRONMENT["digest"], "python": "3"},
    "provenance": {"commit": "0" * 40, "packages": ["six==1.16.0"]},
}
_CHANGEABLE: Final = (
    *("command", "cpus", "count", "max_parallel", "max_per_agent"),
    *("constraints", "priority", "strategy"),
)


def draw_fields(random: Random, name: str, others: Sequence[str]) -> dict[str, Any]:
    """Return the fields of a valid job, which may depend on one of the other jobs."""
    while True:
        fields = {field: random.choice(values) for field, values in CHOICES.items()}
        if fields["uris"] and not (fields["image"] or fields["cwd"]):
            fields |= _WITH_ENVIRONMENT
        if others and random.random() < 0.25:
            other = random.choice(others)
            fields["after"] = [other + random.choice(("", ":any", ".0", ".1:any"))]
            if random.random() < 0.25:
                fields["input_from"] = [other]
        if parse(fields | {"name": name}) is not None:
            return fields | {"name": name}


def change_fields(random: Random, fields: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a valid job in which one field was drawn again."""
    while True:
        field = random.choice(_CHANGEABLE)
        changed = fields | {field: random.choice(CHOICES[field])}
        if parse(changed) is not None:
            return changed


def parse(fields: Mapping[str, Any]) -> JobInfo | None:
    with suppress(ValueError):
        job = job_from_fields({name: each for name, each in fields.items() if each is not None})
        check_launchable(job)
        return job
    return None


SERVICES: Final = (JobName("web"), JobName("api"))
UNHEALTHY: Final = "unhealthy"
"""The program that never passes its health check."""
_VOLUME: Final = "db:data:1M"
_PACES: Final[tuple[dict[str, Any], ...]] = (
    *({}, {"surge": "never"}, {"max_unavailable": 0}),
    {"max_parallel": 2, "max_unavailable": 1},
    {"max_parallel": 2, "surge": "never"},
)
_FAST_CHECKS: Final = {"delay": "1s", "interval": "1s", "grace": "4s"}
_UPDATES: Final[tuple[dict[str, Any], ...]] = (
    *({"command": ["b"]}, {"command": ["c"], "ports": 1}, {"cpus": 1}),
    {"command": ["d"], "health": {"command": "true", **_FAST_CHECKS}},
    {"command": [UNHEALTHY], "health": {"command": "false", **_FAST_CHECKS}},
    *({"cpus": 20}, {"constraints": ["rack=none"]}),
    *({"constraints": ["rack=a"]}, {"max_per_agent": 1}),
)


def draw_service_command(
    random: Random, jobs: dict[JobName, dict[str, Any]], *, has_volumes: bool = False
) -> Command:
    """Return an update, restart or scaling of a service, or a job that fills the cluster.

    Args:
        jobs: The fields of the jobs so far. A new job is added.
        has_volumes: Whether the first service has a named volume, which some batch jobs use too.
    """
    name = random.choice(SERVICES)
    kind = random.choice(("update", "update", "update", "restart", "scale", "fill"))
    changes: dict[str, Any] = {}
    if name not in jobs:
        pace = random.choice(_PACES)
        jobs[name] = {
            "service": True,
            "gang": not pace and random.random() < 0.5,
            "count": random.randint(1, 4),
            "update": {"min_healthy_time": "1s", "progress_deadline": "8s", **pace},
        }
        if has_volumes and name == SERVICES[0]:
            jobs[name] |= {"volumes": [_VOLUME], "gang": False}
            jobs[name]["update"].pop("max_unavailable", None)  # It cannot surge.
    elif kind == "restart":
        return ControlJob(name, JobAction.RESTART)
    elif kind == "scale":
        return ScaleJob(name, random.randint(0, 5))
    elif kind == "update":
        changes = random.choice(_UPDATES)
    else:
        name = JobName(f"job{len(jobs)}")
        jobs[name] = {"count": 40, "priority": random.choice((0, 0, 50))}
        if has_volumes and random.random() < 0.5:
            jobs[name] |= {"volumes": [_VOLUME], "count": 2}
    jobs[name] |= {"name": name, "command": ["a"], "cpus": 0.5, "memory": 10}
    return SubmitJob(job_from_fields(jobs[name] | changes))
