"""Describes the fields of a job: the body of `POST /jobs`.

`trimast/model/job_text.py` reads these fields. Tests try each bound and default there.
"""

from collections.abc import Mapping
from typing import Final

from master.edge.openapi.schemas import (
    Schema,
    choice,
    either,
    flag,
    integer,
    table,
    text,
    text_pairs,
    texts,
)
from trimast.model.container import Network
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.job_choices import COUNT_MAX, PORTS_MAX, Overlap, Placement
from trimast.model.job_fields import NEVER
from trimast.model.job_names import NAME_CHARS_MAX
from trimast.model.job_rules import AFTER_MAX, TOGETHER_MAX
from trimast.model.job_text import ALWAYS, LATE_MAX_LEAST_MS
from trimast.model.uri import SCHEMES, URIS_MAX

DURATION: Final = r"^[0-9]{1,9}(\.[0-9]{1,3})?(ms|s|m|h|d)$"
NAME: Final = (
    r"^(?!last$|.*:any$|.+@\d{4}-\d\d-\d\dT\d\d:\d\dZ$)"  # These have a meaning of their own.
    r"[A-Za-z0-9_][A-Za-z0-9_@:+-]*$"
)
MILLISECONDS_MAX: Final = 10**12
AMOUNT: Final[Schema] = {"type": "number", "minimum": 0, "exclusiveMaximum": 10**9}


def _duration(
    name: str,
    about: str,
    default: str | None = None,
    *,
    least_ms: int = 0,
    may_be_never: bool = False,
) -> Mapping[str, Schema]:
    """The field as text, and with `_ms` behind its name as a number."""
    value: Schema = {"type": "string", "pattern": DURATION}
    if may_be_never:
        value = {"anyOf": [value, {"const": NEVER}]}
    usual = {} if default is None else {"default": default}
    about_ms = f"`{name}` in milliseconds. It comes before `{name}`."
    return {
        name: {**value, "description": f"{about} A text such as 90s, 5m or 2h.", **usual},
        f"{name}_ms": integer(about_ms, least_ms, MILLISECONDS_MAX),
    }


HEALTH: Final = table(
    {
        "http": text("Path of an HTTP request; 200 to 399 is healthy.", default=""),
        "command": text("A shell command that is run in the task; 0 is healthy.", default=""),
        "port": either(
            "A port, or the name of one of the instance's own ports, such as PORT1. By default the"
            " first one of them.",
            integer("", 1, 65_535),
            text("", pattern="^PORT[0-9]*$"),
        ),
        "failures": integer("So many failures in a row end the instance.", 1, 1_000, default=3),
        **_duration("delay", "Time from the start to the first check.", "15s"),
        **_duration("interval", "Time between two checks.", "10s"),
        **_duration("timeout", "Longest time for one check.", "20s"),
        **_duration("grace", "Failures so soon after the start do not count.", "10s"),
    },
    about="Checks that each instance works. With `http`, with `command`, or only with `port`: then"
    " a TCP connection is enough.",
)
CRON_TIMES: Final = "Minute, hour, day of the month, month and weekday, as in crontab(5)."
CRON: Final = table(
    {
        "at": text(CRON_TIMES, examples=["30 2 * * mon-fri", "@daily"]),
        "zone": text("Time zone, such as Europe/Berlin.", default="UTC"),
        "overlap": choice(
            "If the run before has not ended: skip the new one, run both, or replace the old one.",
            [overlap.value for overlap in Overlap],
            default=Overlap.SKIP.value,
        ),
        **_duration(
            "late_max",
            "A missed run is started up to so much later; at least 1m.",
            "1h",
            least_ms=LATE_MAX_LEAST_MS,
        ),
    },
    "at",
)
UPDATE: Final = table(
    {
        "at_once": integer("How many instances are replaced at a time.", 1, 10_000, default=1),
        **_duration("healthy_for", "How long a new instance must run before the next.", "10s"),
    },
    about="How a service changes to a new version.",
)
URI: Final = table(
    {
        "value": text(f"URL ({', '.join(SCHEMES)}) or absolute path. `#sha256=…` is checked."),
        "executable": flag("Gets execute permission, and is not unpacked.", default=False),
        "extract": flag("Unpack it if its name is that of an archive.", default=True),
        "cache": flag("Keep it on the agent for other tasks.", default=False),
        "output_file": text("Path in the sandbox; by default the last part of the URL."),
    },
    "value",
)

_WHAT_RUNS: Final[Mapping[str, Schema]] = {
    "command": either(
        "A list is a program with its arguments, a text is a shell command.",
        {"type": "string", "minLength": 1},
        {"type": "array", "items": {"type": "string"}, "minItems": 1},
        examples=[["./simulate", "--steps", "100"]],
    ),
    "name": text(
        "Submitting the same job again under the same name changes nothing; another description"
        " updates it.",
        pattern=NAME,
        maxLength=NAME_CHARS_MAX,
    ),
    "env": text_pairs("Environment variables."),
    "user": text("User that runs the command; by default that of the agent.", default=""),
    "labels": text_pairs("Passed on to whoever lists the tasks."),
    "uris": {
        "type": "array",
        "description": "Files and archives that are fetched into the sandbox before the start.",
        "items": {"anyOf": [{"type": "string"}, URI]},
        "maxItems": URIS_MAX,
        "default": [],
    },
    "image": text("A container image.", default=""),
    "network": choice(
        "`bridge` is an address of its own, `none` a network without access.",
        [network.value for network in Network],
        default=Network.HOST.value,
    ),
    "cpus": {**AMOUNT, "description": "CPU cores of each instance.", "default": 0.1},
    "mem_mib": {**AMOUNT, "description": "Memory of each instance, in MiB.", "default": 32},
    "resources": either(
        "Further resources of each instance.",
        {"type": "string"},
        {"type": "object", "additionalProperties": AMOUNT},
        examples=["gpus:1;disk:1000", {"gpus": 1, "disk": 1000}],
    ),
    "ports": integer(
        "How many ports each instance gets, in its variables PORT, PORT1, PORT2, …",
        0,
        PORTS_MAX,
        default=0,
    ),
    "health": HEALTH,
    **_duration("time_limit", "Longest time of an attempt; by default there is no limit."),
    **_duration("kill_grace", "Time from SIGTERM to SIGKILL; by default that of the agent."),
}
_HOW_MANY: Final[Mapping[str, Schema]] = {
    "count": integer(
        "Number of instances; by default as many as `items`, or 1. Services have at most 10,000.",
        1,
        COUNT_MAX,
    ),
    "items": texts("One for each instance, in its variable TRIMAST_ITEM.", default=[]),
    "at_once": integer("Most instances that run at a time.", 1, COUNT_MAX, default=COUNT_MAX),
    "together": flag(
        f"All instances start at the same time, up to {TOGETHER_MAX}, or none does.", default=False
    ),
    "service": flag("Instances are restarted whenever they end.", default=False),
    "retries": either(
        f"How often a failed instance is started again. By default 0, and `{ALWAYS}` for services.",
        integer("", 0, 1_000),
        {"const": ALWAYS},
    ),
    "max_failed": integer(
        "The job is cancelled after more failed instances. By default there is no limit, and 0 with"
        " `together`.",
        0,
        COUNT_MAX,
    ),
    **_duration(
        "lost_after",
        "When instances on a silent agent are replaced, or `never`. By default after 28s, and those"
        " of services after 13s.",
        may_be_never=True,
    ),
    "update": UPDATE,
}
_WHERE_AND_WHEN: Final[Mapping[str, Schema]] = {
    "priority": integer("Higher ones are served first.", -100, 100, default=0),
    "role": text("The role whose share of the cluster is used.", default=DEFAULT_ROLE),
    "where": texts(
        "Conditions on attributes of agents; all must hold.",
        default=[],
        examples=[["rack=r1", "os!=old", "ssd"]],
    ),
    "place": choice(
        "`pack` fills agents one after the other, `spread` uses as many as possible, `balance`"
        " keeps them equally free. By default `pack`, and `spread` for services.",
        [placement.value for placement in Placement],
    ),
    "per_agent": integer("Most instances on one agent; by default no limit.", 1, 10_000),
    "after": texts(
        "Jobs that must succeed before this one starts; `NAME:any` may also fail.",
        maxItems=AFTER_MAX,
        default=[],
    ),
    "cron": either(
        "Run the job again and again at these times: only the times, or a table.",
        text(CRON_TIMES),
        CRON,
    ),
}

JOB: Final = table(
    {**_WHAT_RUNS, **_HOW_MANY, **_WHERE_AND_WHEN},
    "command",
    "name",
    about="A job. A field that is null counts as absent.",
)
