"""`trimast submit` and `trimast run`: queue a job, and optionally wait for it."""

import json
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors, interrupt_on_signals
from trimast.cli.job.help_text import RUN_EXAMPLES, SUBMIT_EXAMPLES
from trimast.cli.job.option_table import JOB_OPTIONS
from trimast.cli.job.scripts import PreparedJob, check_parameters, prepare_job
from trimast.cli.job.spellings import SLURM_TERMS, JobCommand
from trimast.jobs.api import JobApi, pin_name
from trimast.jobs.description import NEEDS_NAME, BadDescription, check_client_fields, new_name
from trimast.jobs.environments.sources import choose_for_command, sends_local_code
from trimast.jobs.environments.summary import Summary
from trimast.jobs.environments.summary_text import describe_news
from trimast.jobs.request import JobRequest, parse_job
from trimast.jobs.slurm.request import ListAgents, Request, choose_layout, format_warning
from trimast.jobs.slurm.terms import Untranslatable, read_keyword
from trimast.jobs.stdin_file import has_whole_file
from trimast.model.jobs.items import parse_decimal
from trimast.model.jobs.names import validate_job_name
from trimast.model.strings import printable, printable_lines
from trimast.net.client.responses import AgentRow, JobRow, Submission
from trimast.net.errors import ClusterError
from trimast.process.text_files import TOO_DEEP, check_depth, load_toml, read_file, read_stream
lazy from trimast.cli.job.dry_run import print_dry_run
lazy from trimast.cli.job.item_files import read_lines, read_rows
lazy from trimast.cli.job.logs import fetch_in_place
lazy from trimast.cli.job.omitted_files import ask_about_omitted_file, find_omitted_subject
lazy from trimast.cli.job.progress import JobWatch
lazy from trimast.cli.job.result_files import ResultFiles, list_result_files
lazy from trimast.cli.job.task_input import (
    StreamInput,
    TaskInput,
    TerminalInput,
    has_input,
    has_pending_input,
    terminal_size,
)
lazy from trimast.jobs.batches import submit_in_batches
lazy from trimast.jobs.fetched import mark_if_no_files
lazy from trimast.jobs.locations import locate
lazy from trimast.jobs.parameters import list_placeholders, list_used_names
lazy from trimast.model.jobs.arrays import parse_array
lazy from trimast.model.resource_syntax import resources_from_text
lazy from trimast.output.agent_client import ConnectionPool

_NOT_FOR_RUN: Final = ("service", "every_agent", "update", "scale", "cron")
"""Fields of services and cron jobs, which `trimast run` cannot wait for."""
_JOB_LINES_MAX: Final = 100_000
_JOB_LINES_BYTES_MAX: Final = 64 * 1024 * 1024
_MAPPINGS: Final = {
    option.parent or option.field
    for option in JOB_OPTIONS
    if option.parent or option.kind == "mapping"
}
_dry_run_option: Final = click.option(
    "--dry-run",
    "is_dry_run",
    is_flag=True,
    help="Print the job, its files and packages, and what is left out. Send nothing.",
)

_UNREAD_INPUT: Final = (
    "the instances of a job array cannot read the data on stdin; send it with --file, or use"
    " `trimast submit --each-line -`. If they do not need it, pass -n"
)


def add_job_options(*, finite_only: bool = False) -> Callable[[click.Command], click.Command]:
    """Return a decorator that adds the options for the fields of a job; see `build_job_fields`."""

    def decorate(command: click.Command) -> click.Command:
        command.params[:0] = [
            option.to_click()
            for option in JOB_OPTIONS
            if not (finite_only and (option.parent or option.field) in _NOT_FOR_RUN)
        ]
        return command

    return decorate


def build_job_fields(command: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a job from its command and options."""
    fields: dict[str, Any] = {}
    axes = [text.partition("=")[0] for text in options.get("grid") or ()]
    options = _declare_variables(options, lambda name: name in axes)
    for option in JOB_OPTIONS:
        value = options.get(option.parameter)
        if value == "":
            raise InvalidUsage(f"{option.flag} is empty: give it a value, or omit the option")
        if value not in (None, ()):
            mapping = fields
            if option.parent:
                mapping = fields.setdefault(option.parent, {})
            mapping[option.field] = option.to_field_value(value)
    if error := validate_job_name(fields.get("name", "job")):
        raise click.BadParameter(error, param_hint="--name")
    if not (command or fields.get("image")):
        raise click.UsageError("Missing argument '-- CMD ...', which only --image can replace.")
    return {
        "name": new_name(command, fields.get("image")),
        "command": list(command) or None,
        **fields,
    }


def _declare_variables(
    options: Mapping[str, Any], is_parameter: Callable[[str], bool]
) -> dict[str, Any]:
    """Return options in which `--env NAME` for a parameter has the value of that parameter."""
    entries = []
    for entry in options.get("env") or ():
        if entry == "TRIMAST_ITEM":
            entries.append(f"{entry}={{}}")
        elif entry.isidentifier() and is_parameter(entry):
            entries.append(f"{entry}={{{entry}}}")
        else:
            entries.append(entry)
    return {**options, "env": tuple(entries)}


@add_job_options()
@click.command(cls=JobCommand, examples=SUBMIT_EXAMPLES)
@click.option(
    "--each-line",
    type=click.File("rb"),
    metavar="FILE",
    help="Run one instance per line of FILE, substituting the line for {}.",
)
@click.option(
    "--each-row",
    type=click.File("rb"),
    metavar="FILE",
    help="Run one instance per row of a CSV file, whose first row names parameters as --grid does.",
)
@click.option(
    "--wait",
    "waits",
    is_flag=True,
    help="Wait for the job, or for the rollout of a service, and return its exit code.",
)
@click.option(
    "--check-index",
    type=click.IntRange(min=0),
    metavar="N",
    help="Update the job only if its modify index is still N. With 0, only create it.",
)
@click.option("--owner", metavar="USER", help="Update a job of this user, like --name USER/NAME.")
@_dry_run_option
@masters_options
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- CMD ...")
def submit(
    *,
    target: Target,
    each_line: BinaryIO | None,
    each_row: BinaryIO | None,
    waits: bool,
    check_index: int | None,
    owner: str | None,
    is_dry_run: bool,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Submit a job and print its name, without waiting for it.

    The masters start the job when resources are available, and keep it running after this command
    exits. Instead of a command, you can pass a script such as job.sh, which is uploaded if
    necessary, or a job file such as job.toml; see docs/guides/jobs.md. A file such as jobs.jsonl,
    or - for stdin, has one job per line. The usual options of sbatch and docker run, such as --mem,
    --time and -e, are accepted too, and override the #SBATCH lines of a script.
    """
    if len(command) == 1 and (command[0] == "-" or command[0].lower().endswith(".jsonl")):
        given = (options["name"], each_line, each_row, check_index, owner)
        if waits or any(value is not None for value in given):
            raise InvalidUsage(
                "--name, --each-line, --each-row, --check-index, --owner and --wait need a single"
                " job; to wait for several, pass their names to `trimast job wait`"
            )
        _submit_lines(resolve_masters(target), command[0], options, is_dry_run=is_dry_run)
        return
    if "/" in (options["name"] or ""):
        owner, _, options["name"] = options["name"].rpartition("/")
    if each_row is not None:
        options = _declare_variables(options, lambda name: name not in os.environ)
    is_job_file = len(command) == 1 and command[0].lower().endswith(".toml")
    if is_job_file:
        with cli_errors():
            fields = _from_file(Path(command[0]), options)
    else:
        fields = build_job_fields(command, options)
    if each_line is not None or each_row is not None:
        fields["items"] = _read_items(fields, each_line, each_row)
    if waits and "cron" in fields:
        raise InvalidUsage("a cron job never finishes: submit it without --wait")
    masters = resolve_masters(target, waits=waits)
    if is_job_file:
        with cli_errors():
            job = parse_job(fields, is_local=masters.is_local)
        _note_sandboxed_output(job, str(fields.get("output") or ""))
    else:
        prepared = _prepare(
            fields,
            options,
            is_local=masters.is_local,
            is_interactive=False,
            list_agents=partial(_list_agent_sizes, masters),
        )
        job = prepared.job
        waits |= prepared.waits and "cron" not in fields
    _note_shared_directory(job)
    reads_items = any(file is not None and file.name == "<stdin>" for file in (each_line, each_row))
    if not (reads_items or job.verbatim.get("stdin")) and has_whole_file():
        job = job._replace(sends_stdin=True)
    if is_dry_run:
        print_dry_run(masters, job)
        return
    with cli_errors(), masters.jobs() as client:
        submission = client.submit(job, print_summary, check_index=check_index, owner=owner)
        _print_notes(submission, job)
        if not waits:
            print(submission["name"])
            return
        watch = JobWatch(
            masters,
            client,
            submission["name"],
            pinned_name=pin_name(submission),
            has_nodes="nodes" in job.verbatim,
        )
        if fields.get("service"):
            sys.exit(watch.wait_for_rollout(submission["version"]))
        sys.exit(watch.wait())


def _read_items(
    fields: Mapping[str, Any], each_line: BinaryIO | None, each_row: BinaryIO | None
) -> Sequence[object]:
    if each_line is not None:
        if each_row is not None or "grid" in fields:
            raise InvalidUsage("--each-line cannot be combined with parameters; use --each-row")
        return read_lines(each_line)
    assert each_row is not None
    rows = read_rows(each_row, list_placeholders(fields), list_used_names(fields))
    for name, value in fields.get("env", {}).items():
        if value == f"{{{name}}}" and name not in (*rows[0], *fields.get("grid", ())):
            raise InvalidUsage(f"--env {name}: it is neither a column nor set in your environment")
    return rows


def _submit_lines(
    masters: Masters, path: str, options: Mapping[str, Any], *, is_dry_run: bool
) -> None:
    """Submit the jobs of a file of JSON lines. Raise Failed unless all of them are accepted."""
    jobs = _read_job_lines(path, options, is_local=masters.is_local)
    if is_dry_run:
        for job in jobs.values():
            print_dry_run(masters, job)
        return
    failed_count = 0
    with cli_errors(), masters.jobs() as client:
        outcomes = submit_in_batches(client, jobs.values(), print_summary)
        for (place, job), outcome in zip(jobs.items(), outcomes, strict=True):
            if isinstance(outcome, Exception):
                Failed(f"{place}: {job.verbatim['name']}: {outcome}").show()
                failed_count += 1
            else:
                _print_notes(outcome, job)
                print(outcome["name"])
    if failed_count:
        raise Failed(f"{failed_count} of {len(jobs)} submissions have failed")


def _read_job_lines(
    path: str, options: Mapping[str, Any], *, is_local: bool
) -> dict[str, JobRequest]:
    """Return the job on each line that is not blank, by its place such as `jobs.jsonl:7`."""
    try:
        if path == "-":
            text = read_stream(sys.stdin.buffer, _JOB_LINES_BYTES_MAX)
        else:
            text = read_file(path, _JOB_LINES_BYTES_MAX)
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"{path} cannot be read: {error}") from None
    source = "stdin" if path == "-" else path
    if text.count("\n", 0, -1) >= _JOB_LINES_MAX:
        raise InvalidUsage(f"{source} has more than {_JOB_LINES_MAX:,} lines; split it")
    jobs: dict[str, JobRequest] = {}
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip():
            continue
        place = f"{source}:{number}"
        try:
            fields = json.loads(line)
            check_depth(fields)
            if not isinstance(fields, dict):
                raise ValueError('must be a JSON object such as {"command": "date"}')
            fields |= _select_values(json.loads(line, parse_float=parse_decimal))
            fields = {name: value for name, value in fields.items() if value is not None}
            fields = _apply_options(fields, Path(source), options)
            jobs[place] = parse_job(fields, is_local=is_local)
        except json.JSONDecodeError as error:
            problem = f"invalid JSON in column {error.colno}: {error.msg}"
            raise InvalidUsage(f"{place}: {problem}; no job was submitted") from None
        except RecursionError:
            raise InvalidUsage(f"{place}: {TOO_DEEP}; no job was submitted") from None
        except ValueError as error:
            raise InvalidUsage(f"{place}: {error}; no job was submitted") from None
    if not jobs:
        raise InvalidUsage(f"{source} has no jobs; write one JSON object per line")
    return jobs


def _prepare(
    fields: Mapping[str, Any],
    options: Mapping[str, Any],
    *,
    is_local: bool,
    is_interactive: bool,
    list_agents: ListAgents = list,
) -> PreparedJob:
    """Apply `prepare_job`, and print its warnings."""
    explicit = dict(fields)
    if not options["name"]:
        if fields.get("replace"):
            raise InvalidUsage(NEEDS_NAME)
        del explicit["name"]
    try:
        prepared = prepare_job(
            explicit,
            options[SLURM_TERMS],
            is_local=is_local,
            is_interactive=is_interactive,
            list_agents=list_agents,
        )
        check_parameters(parse_job(fields))
    except ValueError as error:
        raise InvalidUsage(str(error)) from None
    job = prepared.job
    _warn_about_slurm(prepared.warnings)
    _note_sandboxed_output(job, prepared.output)
    return prepared._replace(job=job._replace(verbatim={"name": fields["name"], **job.verbatim}))


def _list_agent_sizes(masters: Masters) -> list[tuple[float, float]]:
    """Return the CPUs and GPUs of each agent."""
    rows: list[AgentRow] = []
    # A dry run needs no cluster, and a submission reports the error itself.
    with suppress(ClusterError), masters.jobs() as client:
        rows = list(client.api.list("/v1/agents"))
    totals = (resources_from_text(row["resources"]).amounts for row in rows)
    return [
        (total.scalar_milli("cpus") / 1000, total.scalar_milli("gpus") / 1000) for total in totals
    ]


def _warn_about_slurm(warnings: Sequence[str]) -> None:
    if warnings:
        click.echo(f"trimast: warning: {printable_lines(format_warning(warnings))}", err=True)


def _note_sandboxed_output(job: JobRequest, path: str) -> None:
    """Say where a relative `output` is, if the user would look for it in the wrong place."""
    if path and not (os.path.isabs(path) or job.cwd or job.runs_here):
        click.echo(
            f"trimast: {printable(path)} will be in the sandbox; get it with `trimast job fetch`."
            " If the agents share this directory, pass --cwd .",
            err=True,
        )


def _note_shared_directory(job: JobRequest) -> None:
    """Warn before the instances of a sweep overwrite each other's results."""
    if job.parameters and job.runs_here:
        click.echo(
            "trimast: all instances run in your directory; for `trimast job results`, write"
            " $MESOS_SANDBOX/result.json, or send the code with --file or --project",
            err=True,
        )


def _release_results(client: JobApi, job: JobRow, files: ResultFiles) -> None:
    """Mark a job whose output was printed as fetched, unless it has written files."""
    if files.line or not job["is_unfetched"]:
        return
    if files.is_complete:
        client.mark_fetched(job)
        return
    with suppress(ClusterError):
        mark_if_no_files(client, locate(client, job["name"]))


def _print_notes(submission: Submission, job: JobRequest) -> None:
    name = submission["name"]
    if not submission["is_changed"]:
        click.echo(f"trimast: {name} is already waiting or running; nothing has changed", err=True)
    if submission["warnings"]:
        lines = "\n  ".join(map(printable, submission["warnings"]))
        click.echo(f"trimast: {name}: {lines}", err=True)
    for note in submission.get("notes", ()):
        click.echo(f"trimast: warning: {printable(note)}", err=True)
    _note_numbering(name, job.verbatim.get("array"))


def print_summary(summary: Summary) -> None:
    for line in describe_news(summary):
        click.echo(f"trimast: {printable(line)}", err=True)


def _note_numbering(name: str, array: object) -> None:
    """Say so if NAME.3 is not the instance with the array index 3, as it would be in Slurm."""
    if array is None:
        return
    indexes, _ = parse_array(str(array))
    for number, index in enumerate(indexes):
        if number != index:
            note = f"instances are numbered from 0, so the index {index} is {name}.{number}"
            click.echo(f"trimast: {note}", err=True)
            return


def _from_file(path: Path, options: Mapping[str, Any]) -> dict[str, Any]:
    """Load a job file, and apply the command line options to it."""
    try:
        text = read_file(path)
        fields = load_toml(text)
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"{path} cannot be read: {error}") from None
    fields |= _select_values(load_toml(text, parse_float=parse_decimal))
    return _apply_options(fields, path, options)


def _select_values(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields in which a number such as 22.10 must keep its spelling."""
    return {name: fields[name] for name in ("items", "grid") if name in fields}


def _apply_options(
    fields: dict[str, Any], path: Path, options: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a job from a file. Command line options override it, key by key within tables."""
    command = fields.get("command") or [path.stem]
    explicit = build_job_fields([path.stem], options)
    terms = list(options.get(SLURM_TERMS, ()))
    if any(term.option.name in ("mem-per-cpu", "mincpus") for term in terms):
        # These options depend on the number of CPUs, which may be in the file.
        terms += read_keyword("cpus-per-task", fields.get("cpus"), f"{path}: cpus")
    counts: dict[str, Any] = {
        name: value for name, value in fields.items() if name in ("nodes", "ntasks")
    }
    try:
        check_client_fields(counts)
        request = Request(terms, counts | explicit, choose_layout(terms, counts | explicit))
    except (BadDescription, Untranslatable) as error:
        raise InvalidUsage(str(error)) from None
    _warn_about_slurm(request.warnings)
    overrides = request.fields
    overrides.pop("command")
    if "cpus" in fields and "cpus" not in explicit and not request.has_cpu_count:
        overrides.pop("cpus", None)  # It is only the default of one CPU per task.
    if not options.get("name"):
        if "name" in fields:
            overrides["name"] = fields["name"]
        elif fields.get("replace") or overrides.get("replace"):
            raise InvalidUsage(NEEDS_NAME)
        else:
            overrides["name"] = new_name(command)
    if isinstance(fields.get("cron"), str):
        fields["cron"] = {"schedule": fields["cron"]}
    if "http" in overrides.get("health", ()) and isinstance(fields.get("health"), dict):
        fields["health"].pop("command", None)  # A check is either a command or a request.
    for table in _MAPPINGS:
        if isinstance(fields.get(table), dict) and table in overrides:
            overrides[table] = {**fields[table], **overrides[table]}
    return {**fields, **overrides}


@add_job_options(finite_only=True)
@click.command(
    cls=JobCommand, examples=RUN_EXAMPLES, context_settings={"allow_interspersed_args": False}
)
@click.option("--tty", "has_terminal", is_flag=True, help="Run in a terminal, as for a shell.")
@click.option("-n", "--no-stdin", "ignores_stdin", is_flag=True, help="Do not read from stdin.")
@click.option(
    "--fetch", "fetches", is_flag=True, help="Copy the files that it writes here, if it succeeds."
)
@_dry_run_option
@masters_options
@click.option("--json", "as_json", is_flag=True, help="Print the result of the job as JSON.")
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- CMD ...")
def run(
    *,
    target: Target,
    has_terminal: bool,
    ignores_stdin: bool,
    fetches: bool,
    as_json: bool,
    is_dry_run: bool,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Run a command on the cluster, print its output, and return its exit code.

    As with ssh, stdin is forwarded to the command, and `trimast run --tty -- bash` opens a shell.
    A command killed by a signal returns 128 + signal. The job is cancelled on Ctrl-C, or when the
    terminal or the output pipe closes. Each run is a new job, so --name implies --replace.

    With --count or --array, show the progress, then the output of all instances, and return the
    first nonzero exit code. The usual options of srun and docker run, such as --mem, --time and
    -it, are accepted too.
    """
    fields = build_job_fields(command, options)
    masters = resolve_masters(target, waits=True)
    list_agents = partial(_list_agent_sizes, masters)
    job = _prepare(
        fields, options, is_local=masters.is_local, is_interactive=True, list_agents=list_agents
    ).job
    job, task_input = _connect_input(job, has_terminal=has_terminal, ignores_stdin=ignores_stdin)
    if fetches and (job.is_array or job.verbatim.get("nodes", 1) > 1):
        raise InvalidUsage("--fetch needs a single instance; for several, use `trimast job fetch`")
    if options["name"]:  # Each run is a separate job, even under the same name.
        job = job.with_fields(replace=True)
    if is_dry_run:
        print_dry_run(masters, job)
        return
    pool = ConnectionPool()
    with cli_errors(), interrupt_on_signals(), masters.jobs() as client, closing(pool):
        while True:
            submission = _submit_run(client, job)
            name = pin_name(submission)
            watch = JobWatch(
                masters,
                client,
                submission["name"],
                cancels=True,
                is_quiet=as_json,
                task_input=task_input,
                pool=pool,
                pinned_name=name,
                has_nodes="nodes" in job.verbatim,
            )
            exit_code = watch.wait()
            assert watch.ended is not None
            if not (exit_code and ask_about_omitted_file(job, watch.ended)):
                break
            job = job.with_fields(replace=True)
        if as_json:
            print(json.dumps(watch.ended))
        if exit_code and not as_json:
            _note_missing_project(job)
        if job.is_array and not (exit_code or ignores_stdin) and has_pending_input():
            raise Failed(_UNREAD_INPUT)  # Its writer was slow.
        ended = watch.ended["job"]
        if fetches and not (exit_code or job.runs_here):
            _fetch_files(client, name, job)
            if not as_json:
                client.mark_fetched(ended)
        elif not as_json and (ended["is_unfetched"] or not job.runs_here):
            files = list_result_files(masters, client, name, pool)
            # What was made from a placeholder must not replace the user's data, as after `sed -i`.
            is_spoiled = find_omitted_subject(watch.ended) is not None
            if files.line and not (job.runs_here or is_spoiled):
                click.echo(f"trimast: {printable(files.line)}", err=True)
            if not exit_code:
                _release_results(client, ended, files)
    click.get_current_context().exit(exit_code)


def _submit_run(client: JobApi, job: JobRequest) -> Submission:
    """Submit the job of `trimast run`, and cancel it if that is interrupted."""
    name = job.verbatim["name"]
    try:
        return client.submit(job, print_summary)
    except KeyboardInterrupt:
        if job.verbatim.get("replace"):  # The name may still mean the earlier job.
            click.echo(f"trimast: {name} may have been submitted; see: trimast jobs", err=True)
            raise
        with suppress(Failed), cli_errors():  # The masters may not have the job yet.
            client.cancel(name, "interrupted")
        raise


def _note_missing_project(job: JobRequest) -> None:
    """Name a likely cause of a failure: a script that lacks the rest of its directory."""
    sources = choose_for_command(job)
    is_loose = sources.script_position is not None and sources.project is None
    if is_loose and sends_local_code(job) and any(path.is_dir() for path in Path().glob("[!._]*")):
        note = "only the script and its modules were sent; for the whole directory: --project ."
        click.echo(f"trimast: {note}", err=True)


def _fetch_files(client: JobApi, name: str, job: JobRequest) -> None:
    fetch_in_place(client, locate(client, name), choose_for_command(job).project or Path())


def _connect_input(
    job: JobRequest, *, has_terminal: bool, ignores_stdin: bool
) -> tuple[JobRequest, TaskInput | None]:
    """Return the job with what its input needs, and that input if it has any."""
    if job.is_array:
        if has_terminal:
            raise InvalidUsage("--tty needs a single instance: omit --count and --array")
        if not ignores_stdin and has_pending_input():
            raise InvalidUsage(_UNREAD_INPUT)
        return job, None
    reads_stdin = not ignores_stdin and has_input()
    if has_terminal:
        job = job._replace(env={"TERM": os.environ.get("TERM", "xterm"), **job.env})
        job = job.with_fields(terminal="{}x{}".format(*terminal_size()))
        return job, TerminalInput(reads_stdin=reads_stdin)
    if not reads_stdin:
        return job, None
    return job.with_fields(stdin=True), StreamInput()
