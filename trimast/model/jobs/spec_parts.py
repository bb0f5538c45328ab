"""The fields of a job that are mappings with fields of their own; see `spec.py`."""

# msgspec copies empty defaults for each instance.
# ruff: noqa: RUF012

from typing import Annotated, Final

from msgspec import Meta

from trimast.model.command import SCHEMES
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE, Overlap, Surge
from trimast.model.jobs.formats import Duration, DurationOrNever
from trimast.model.jobs.validation import SERVICE_COUNT_MAX
from trimast.model.specs import Spec, doc

MAX_DELAY_MIN: Final = "1m"
ServiceCount = Annotated[int, Meta(ge=1, le=SERVICE_COUNT_MAX)]


class HealthSpec(Spec, frozen=True, kw_only=True):
    """A health check: an HTTP request, a command, or else a TCP connection to the port."""

    http: Annotated[
        str,
        doc(
            "Path of an HTTP health check. Status codes from 200 to 399 are healthy.",
            option="health",
            metavar="PATH",
            example="/ready",
        ),
    ] = ""
    command: Annotated[
        str, doc("Shell command that runs in the task. Exit code 0 is healthy.", option=None)
    ] = ""
    port: Annotated[
        Annotated[int, Meta(ge=1, le=65_535)]
        | Annotated[str, Meta(extra_json_schema={"pattern": "^PORT[0-9]*$"})]
        | None,
        doc(
            "Port to check: a number, or the name of one of the instance's ports.",
            option=None,
            unset="the first port",
            example="PORT1",
        ),
    ] = None
    failures: Annotated[
        Annotated[int, Meta(ge=1, le=1_000)],
        doc("Consecutive failures before the instance is killed.", option=None),
    ] = 3
    delay: Annotated[Duration, doc("Time before the first check.", option=None)] = "15s"
    interval: Annotated[Duration, doc("Time between two checks.", option=None)] = "10s"
    timeout: Annotated[Duration, doc("Timeout of one check.", option=None)] = "20s"
    grace: Annotated[
        Duration,
        doc(
            "Time that an instance has to pass its first health check. Until then, failures are"
            " ignored.",
            option="health-grace",
        ),
    ] = "5m"


class CronSpec(Spec, frozen=True, kw_only=True):
    """The schedule of a cron job."""

    schedule: Annotated[
        str,
        doc(
            "Run the job periodically, on this schedule in the format of crontab(5).",
            option="cron",
            metavar="SCHEDULE",
            example="30 2 * * mon-fri",
        ),
    ]
    time_zone: Annotated[
        str, doc("Time zone of the schedule.", metavar="ZONE", example="Europe/Berlin")
    ] = "UTC"
    overlap: Annotated[
        Overlap,
        doc(
            "What to do if the previous run is still active: `skip` the new run, `allow` both, or"
            " `replace` the previous one."
        ),
    ] = Overlap.SKIP
    max_delay: Annotated[
        Duration, doc(f"Maximum delay of a missed run; at least {MAX_DELAY_MIN}.")
    ] = "1h"


class UpdateSpec(Spec, frozen=True, kw_only=True):
    """The pace of a rolling update."""

    max_parallel: Annotated[
        ServiceCount, doc("Maximum number of instances that are updated at a time.")
    ] = 1
    min_healthy_time: Annotated[
        Duration, doc("Time that a new instance must be healthy before the update continues.")
    ] = "10s"
    surge: Annotated[
        Surge,
        doc(
            "Start the new instance before stopping the old one, where there is room: `always`,"
            " `never`, or with `auto` unless the service has a writable volume."
        ),
    ] = Surge.AUTO
    max_unavailable: Annotated[
        Annotated[int, Meta(ge=0, le=SERVICE_COUNT_MAX)] | None,
        doc(
            "Maximum number of instances that may be down after an update, a restart or a drain"
            " has stopped one. Without it, the limit is `max_parallel`, and a surge waits for room."
        ),
    ] = None
    progress_deadline: Annotated[
        DurationOrNever | None,
        doc(
            "Time without a new healthy instance after which an update is rolled back, or `never`."
            " Without it, 10 minutes, or more for instances that may take long to start or stop."
        ),
    ] = None


class ScaleSpec(Spec, frozen=True, kw_only=True):
    """The bounds and the target of a service that scales with its CPU use."""

    min: Annotated[ServiceCount, doc("Minimum number of instances.")] = 1
    max: Annotated[ServiceCount, doc("Maximum number of instances.", example=20)]
    cpu: Annotated[
        Annotated[float, Meta(ge=0.05, le=0.9)],
        doc("Target for the mean CPU use of the instances, as a fraction of `cpus`."),
    ] = 0.6


class UriSpec(Spec, frozen=True, kw_only=True):
    """A file or archive to download into the sandbox."""

    value: Annotated[
        str,
        doc(f"URL ({', '.join(SCHEMES)}) or absolute path. A suffix `#sha256=HEX` is verified."),
    ]
    executable: Annotated[bool, doc("Make the file executable, and do not extract it.")] = False
    extract: Annotated[bool, doc("Extract the file if it is named like an archive.")] = True
    cache: Annotated[bool, doc("Cache the file on the agent for other tasks.")] = False
    output_file: Annotated[
        str | None, doc("Path in the sandbox.", unset="the last part of the URL")
    ] = None


class SecretSpec(Spec, frozen=True, kw_only=True):
    """A secret, and how the tasks get it."""

    name: Annotated[str, doc("Name of a secret of the job's owner, or else of its role.")]
    env: Annotated[
        str | None, doc("Variable with the value.", unset="`name`, unless `file` is given")
    ] = None
    file: Annotated[
        str | None,
        doc("Name of a file with the value, in the directory `$TRIMAST_SECRETS`.", unset="no file"),
    ] = None


class EnvironmentSpec(Spec, frozen=True, kw_only=True):
    """A Python environment that agents build."""

    digest: Annotated[
        str, doc(f"SHA-256 of the entry of `uris` named `{ENVIRONMENT_ARCHIVE}`.", option=None)
    ]
    python: Annotated[str, doc("Version of Python, or a range.", option=None, example=">=3.11")]
    import_paths: Annotated[
        Annotated[list[str], Meta(max_length=256)],
        doc("Directories of the sandbox to add to `PYTHONPATH`.", option=None, example=["src"]),
    ] = []
    shared_python: Annotated[
        str,
        doc(
            "Absolute path of an interpreter. Nothing is built on an agent on which it can import"
            " `shared_module`.",
            option=None,
        ),
    ] = ""
    shared_module: Annotated[str, doc("Module that tests `shared_python`.", option=None)] = ""
