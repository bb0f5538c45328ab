"""`trimast logs` and `trimast job fetch`: read what the instances of a job have written."""

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, open_jobs
from trimast.cli.errors import Failed, InvalidUsage, LeaderMissing, cli_errors
from trimast.cli.job.commands import parse_instance
from trimast.cli.job.follower import FAILURES_SHOWN, Follower, Printer
from trimast.cli.job.pipe_reader import has_delivered_stdout
from trimast.cli.output import print_message
from trimast.jobs import outputs
from trimast.jobs.api import JobApi
from trimast.jobs.destination import Destination, Origin, find_origins
from trimast.jobs.environments.summary_text import join_names
from trimast.jobs.errors import ResultsMissing, list_caveats
from trimast.jobs.fetched import mark_fetched, mark_if_no_files
from trimast.jobs.locations import TRUNCATED, Gaps, JobLocations, format_instances, locate
from trimast.jobs.project import find_project_root
from trimast.jobs.spool import Extents, Spool
from trimast.model.jobs.names import name_of, name_without_run
from trimast.model.jobs.patterns import escape_pattern
from trimast.model.strings import pluralize, printable
from trimast.net.errors import ErrorReason, NotFound
from trimast.output.protocol import STREAMS
lazy from trimast.jobs.store_locations import locate_in_store

partial_option = click.option(
    "--partial",
    "is_partial",
    is_flag=True,
    help="Accept failed instances and incomplete output, and list what is missing.",
)
_overwrite_option = click.option(
    "--overwrite",
    "overwrites",
    is_flag=True,
    help="Also replace the files of other jobs, and those that you have changed.",
)
results_option = click.option(
    "--results",
    "store",
    default="",
    metavar="URL",
    help="Read a finished job from this store alone, without a cluster.",
)


@dataclass(frozen=True, slots=True)
class _Source:
    """The masters or, without a client, the store that says which attempts count."""

    client: JobApi | None
    store: str = ""

    def locate(self, text: str, *, previous: bool = False) -> JobLocations:
        """Return the locations of NAME or NAME.NUMBER."""
        name, number = parse_instance(text)
        if self.client is None:
            found = locate_in_store(self.store, name, number)
            print_message(f"reading {found.job['results']}")
            return found
        try:
            found = locate(self.client, name, number, previous=previous).with_items(self.client)
        except NotFound as error:
            if error.subcode is not ErrorReason.JOB_UNKNOWN:
                raise
            remedy = "to read an old job from its store, add --results URL"
            raise NotFound(f"{error}\n  {remedy}") from None
        key = found.job["key"]
        if name_of(key) != name_without_run(key) == name_of(name.rpartition("/")[2]):
            print_message(f"reading the last finished run, {found.job['name']}")
        return found

    def confirm(self, found: JobLocations) -> None:
        if self.client is not None:  # In a store, jobs with the same name never share a directory.
            outputs.confirm_job(self.client, found)


@contextmanager
def _open_source(target: Target, store: str) -> Iterator[_Source]:
    if store:
        with cli_errors():
            yield _Source(None, store)
        return
    try:
        with open_jobs(target, waits=True) as client:
            yield _Source(client)
    except LeaderMissing as error:
        remedy = "to read a finished job from its store alone, add --results URL"
        raise LeaderMissing(f"{error.message}\n  {remedy}") from error


@click.command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True, shell_complete=complete_job)
@click.option("-f", "--follow", is_flag=True, help="Print new output until the job has finished.")
@click.option("--stderr", "is_stderr", is_flag=True, help="Print only stderr, on stdout.")
@click.option(
    "-n", "--tail", type=click.IntRange(0), metavar="N", help="Begin at the last N lines of each."
)
@click.option(
    "-p", "--previous", is_flag=True, help="Print the last failed attempt that was restarted."
)
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the output to files in this directory.",
)
@_overwrite_option
@partial_option
@results_option
@masters_options
def logs(
    *,
    names: tuple[str, ...],
    follow: bool,
    is_stderr: bool,
    tail: int | None,
    previous: bool,
    out: Path | None,
    overwrites: bool,
    is_partial: bool,
    store: str,
    target: Target,
) -> None:
    """Print the output of a job, ordered by instance number.

    For an instance that is done or has failed, this is the output of the attempt that decided it.
    For any other, it is what the latest attempt has written so far. If output is lost or cannot be
    reached, nothing is printed, and the command fails. If an instance has failed, the command
    prints all, and exits with 1.

    NAME can be `last`, and NAME.3 selects one instance. A cron job stands for its last finished
    run. The error output goes to stderr.
    """
    if follow and out is not None:
        raise InvalidUsage("--follow and --out are mutually exclusive")
    if follow and store:
        raise InvalidUsage("--follow and --results are mutually exclusive")
    if previous and (follow or store or out is not None):
        raise InvalidUsage("--previous cannot be combined with --follow, --out or --results")
    if tail is not None and out is not None:
        raise InvalidUsage("--tail and --out are mutually exclusive")
    has_failed = False
    with _open_source(target, store) as source:
        for text in names:
            if previous:
                found = source.locate(text, previous=True)
                _print_previous(found, tail, is_stderr=is_stderr, is_partial=is_partial)
            elif follow:
                assert source.client is not None
                name, number = parse_instance(text)
                if source.client.show(name, number)["job"]["is_cron"]:
                    name = source.locate(name).job["name"]
                follower = Follower(source.client, number, tail, is_stderr=is_stderr)
                with closing(follower):
                    found, gaps = follower.follow(name)
                report_gaps(found, gaps, is_partial=is_partial)
                if not (gaps or is_stderr) and tail is None:
                    _mark_if_read(source.client, found)
            else:
                found = source.locate(text)
                destination = None
                if out is not None:
                    destination = Destination(
                        out, found.job, overwrites=overwrites, may_mix=is_partial
                    )
                with closing(Spool()) as spool:
                    _print_outputs(
                        source,
                        found,
                        spool,
                        destination,
                        tail=tail,
                        is_stderr=is_stderr,
                        is_partial=is_partial,
                    )
            has_failed |= not previous and _has_failed(found)
    if has_failed and not is_partial:
        raise click.exceptions.Exit(1)


def _has_failed(found: JobLocations) -> bool:
    """Return whether these files are not those of successes. A note has said so."""
    if found.job["is_service"]:
        return False
    is_mixed = found.job["state"] == "failed" and bool(found.job.get("mixed_inputs"))
    return is_mixed or bool(found.numbers_in("failed"))


def _print_outputs(
    source: _Source,
    found: JobLocations,
    spool: Spool,
    out: Destination | None,
    *,
    tail: int | None,
    is_stderr: bool,
    is_partial: bool,
) -> None:
    job = found.job
    streams = _choose_streams(is_stderr=is_stderr, has_one_file=out is not None)
    contents, gaps = _collect(found, spool, streams, tail)
    source.confirm(found)
    # The end of a long output is what the reader of a service or of a running job expects.
    undecided = found.undecided
    if gaps.truncated.issuperset(gaps.by_number) and gaps.truncated <= undecided.by_number.keys():
        undecided.merge(gaps)
        gaps = Gaps()
    if not is_partial:
        report_gaps(found, gaps, is_partial=False)
    if out is None:
        _print_collected(found, spool, contents)
    else:
        [extents_of] = contents
        _write_outputs(found, {n: spool.read(extents) for n, extents in extents_of.items()}, out)
    print_caveats(found)
    if source.client is not None:
        _note_earlier_attempts(source.client, found)
    if found.in_states("cancelled").locations and not job["is_service"]:
        gaps.merge(undecided)
    elif not any(location.attempt is not None for location in found.locations):
        print_message(f"{job['name']} has not started yet; see: trimast explain {job['name']}")
    elif undecided.truncated or (undecided and not job["is_service"]):
        print_message("\n  ".join(["this is the output so far:", *undecided.describe()]))
    report_gaps(found, gaps, is_partial=is_partial)
    if source.client is not None and not (gaps or is_stderr) and tail is None:
        _mark_if_read(source.client, found)


def _print_previous(
    found: JobLocations, tail: int | None, *, is_stderr: bool, is_partial: bool
) -> None:
    name = found.job["name"]
    if not found.locations:
        raise Failed(
            f"no attempt of {name} has failed and been restarted; see: trimast logs {name}"
        )
    with closing(Spool()) as spool:
        contents, gaps = _collect(found, spool, _choose_streams(is_stderr=is_stderr), tail)
        _print_collected(found, spool, contents)
    for location in found.locations[:FAILURES_SHOWN]:
        print_message(f"this is attempt {location.attempt} of {format_instances(location.numbers)}")
    if gaps.by_reason.pop(TRUNCATED, None):
        print_message(f"the beginning of {format_instances(gaps.truncated)} is no longer kept")
    gaps.lost.clear()  # No retry brings it back.
    report_gaps(found, gaps, is_partial=is_partial)


def _choose_streams(*, is_stderr: bool, has_one_file: bool = False) -> tuple[str, ...]:
    if is_stderr:
        return ("stderr",)
    return ("stdout",) if has_one_file else STREAMS


def _collect(
    found: JobLocations, spool: Spool, streams: Sequence[str], tail: int | None
) -> tuple[list[dict[int, Extents]], Gaps]:
    """Return the contents of each stream by instance. An instance with a gap is not asked again."""
    collected: list[dict[int, Extents]] = []
    gaps = Gaps()
    for stream in streams:
        if tail is None:
            contents, new_gaps = outputs.collect_with(spool.add, found, stream)
        else:
            contents, new_gaps = outputs.collect_last_lines(spool.add, found, stream, tail)
        collected.append(contents)
        gaps.merge(new_gaps)
        found = found.only(contents)
    return collected, gaps


def _print_collected(found: JobLocations, spool: Spool, contents: list[dict[int, Extents]]) -> None:
    printer = Printer(found.job["name"], found.items, is_service=found.job["is_service"])
    for target, extents_of in zip((sys.stdout, sys.stderr), contents, strict=False):
        for number, extents in extents_of.items():
            for chunk in spool.read(extents):
                printer.write(target, number, chunk)


def _mark_if_read(client: JobApi, found: JobLocations) -> None:
    if found.job["is_unfetched"] and has_delivered_stdout():
        mark_if_no_files(client, found)


def _note_earlier_attempts(client: JobApi, found: JobLocations) -> None:
    """Say where the first part of the output of a single instance is, as after a move."""
    location = found.locations[0] if len(found.locations) == 1 else None
    if location is None or len(location.numbers) != 1 or not location.attempt:
        return
    rows = client.attempts(found.job["name"], location.numbers[0])
    earlier = [
        row
        for row in rows
        if row["attempt"] < location.attempt and row["reason"] != "never_started"
    ]
    if earlier and not client.definition(found.job["name"]).get("checkpoint"):
        last = max(earlier, key=lambda row: row["attempt"])
        print_message(
            f"this is the output of attempt {location.attempt}; for the one before it"
            f" ({last['reason']}): trimast task logs {last['task_id']}"
        )


@contextmanager
def _open_destination(destination: Destination) -> Iterator[None]:
    try:
        with destination:
            yield
    except OSError as error:
        if error.strerror is None:
            raise Failed(printable(str(error))) from None
        raise Failed(f"{destination.directory}: {error.strerror}") from None


def _write_outputs(
    found: JobLocations, contents: dict[int, Iterator[bytes]], out: Destination
) -> None:
    name = found.job["name"]
    origins = find_origins(found)
    staged = {f"{name}.{number}": origins.get(str(number), Origin()) for number in contents}
    with _open_destination(out):
        for file_name, chunks in zip(staged, contents.values(), strict=True):
            with (out.staging / file_name).open("wb") as file:
                file.writelines(chunks)
        existing: list[str] = []
        if found.is_whole:
            paths = out.directory.glob(f"{escape_pattern(name)}.*")
            existing = [path.name for path in paths if path.name[len(name) + 1 :].isdecimal()]
        if warning := out.commit(staged, dict.fromkeys(existing)):
            print_message(warning)


def print_caveats(found: JobLocations) -> None:
    """Say if output comes from a failure or is in doubt, since it looks like any other."""
    for caveat in list_caveats(found.job):
        print_message(str(caveat))
    failed = found.numbers_in("failed")
    if failed:
        name = found.job["name"]
        print_message(f"{format_instances(failed)} failed; see: trimast job attempts {name}")


def report_gaps(found: JobLocations, gaps: Gaps, *, is_partial: bool) -> None:
    """Fail if there are gaps, or with `is_partial` only list them."""
    try:
        gaps.report(found.job, is_partial=False, option="" if is_partial else "add --partial")
    except ResultsMissing as error:
        if not is_partial:
            raise
        print_message(str(error))


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.argument("out", metavar="[DIR]", type=click.Path(path_type=Path), required=False)
@click.option(
    "--file",
    "pattern",
    default="*",
    metavar="PATTERN",
    help="Copy only matching files, such as '*.npy', or a directory.",
)
@click.option(
    "--in-place",
    "is_in_place",
    is_flag=True,
    help="Put the files of one instance where it would have written them on this machine.",
)
@_overwrite_option
@partial_option
@results_option
@masters_options
def fetch(
    *,
    name: str,
    out: Path | None,
    pattern: str,
    is_in_place: bool,
    overwrites: bool,
    is_partial: bool,
    store: str,
    target: Target,
) -> None:
    """Copy the files that the deciding attempts have written to DIR/NUMBER/.

    DIR is the name of the job by default, and NAME.3 selects one instance. With --partial, and for
    a service, unfinished instances contribute what their latest attempt has written so far.
    DIR/instances.csv has the parameters or the item of each instance. If an instance has failed,
    the command copies all, and exits with 1.

    Fetching the same job again updates the copies. Nothing is copied if that would replace other
    files, or mix with them, such as those of another job.

    With --in-place, DIR is the top of your project. That replaces the files that the job has
    written too, unless you have changed them since its submission. Their earlier contents are kept
    in .trimast-replaced.
    """
    with _open_source(target, store) as source:
        found = source.locate(name)
        if is_in_place:
            if is_partial or source.client is None:
                raise InvalidUsage("--in-place cannot be combined with --partial or --results")
            top = out or _find_top(source.client, found.job["name"])
            fetch_in_place(source.client, found, top, pattern=pattern, overwrites=overwrites)
            if _has_failed(found):
                raise click.exceptions.Exit(1)
            return
        undecided = Gaps() if found.job["is_service"] else found.undecided
        if not is_partial:
            report_gaps(found, undecided, is_partial=False)
        out = out or Path(Path(found.job["name"]).name)
        destination = Destination(out, found.job, overwrites=overwrites, may_mix=is_partial)
        with _open_destination(destination):
            fetched, gaps = outputs.download(found, pattern, destination.staging)
            source.confirm(found)
            if warning := outputs.deliver(found, pattern, destination, fetched, gaps):
                print_message(warning)
        gaps.merge(undecided)
        report_gaps(found, gaps, is_partial=is_partial)
        if source.client is not None and pattern == "*":
            mark_fetched(source.client, found, gaps)
    print_caveats(found)
    if not (fetched or is_partial):
        raise Failed(f"no instance of {found.job['name']} has written a file like {pattern}")
    click.echo(f"copied {pluralize(len(fetched), 'file')} to {out}", err=True)
    if fetched and found.items.items:
        click.echo(f"{out / outputs.ITEMS_FILE} says which instance is which", err=True)
    has_hidden = pattern == "*" and _mention_hidden_files(found)
    has_only_streams = {Path(path).name for path in fetched} == {"stdout", "stderr"}
    if pattern == "*" and has_only_streams and not has_hidden:
        note = "the only results are stdout and stderr; files outside the sandbox are not copied"
        click.echo(f"note: {note}", err=True)
    if _has_failed(found) and not is_partial:
        raise click.exceptions.Exit(1)


def fetch_in_place(
    client: JobApi, found: JobLocations, top: Path, *, pattern: str = "*", overwrites: bool = False
) -> None:
    """Copy the files of one finished instance to the directory that stands for its sandbox."""
    name = found.job["name"]
    if sum(len(location.numbers) for location in found.locations) != 1:
        raise InvalidUsage(f"--in-place needs a single instance, such as {name}.0")
    report_gaps(found, found.undecided, is_partial=False)
    destination = Destination(top, found.job, overwrites=overwrites, may_mix=True, is_in_place=True)
    with _open_destination(destination):
        fetched, gaps = outputs.download(found, pattern, destination.staging, is_in_place=True)
        outputs.confirm_job(client, found)
        report_gaps(found, gaps, is_partial=False)
        if warning := destination.commit(dict.fromkeys(fetched, Origin()), {}):
            print_message(warning)
    print_caveats(found)
    paths = [os.path.relpath(top / path) for path in fetched]
    if paths:
        print_message(f"copied {join_names(paths)}")
    has_hidden = pattern == "*" and _mention_hidden_files(found)
    if not paths and not has_hidden:
        print_message(f"{name} has written no files")


def _mention_hidden_files(found: JobLocations) -> bool:
    """Name the hidden files that are no results, and return whether there are any."""
    names = outputs.list_hidden_files(found)
    if names:
        print_message(
            f"not copied, since tools keep their settings in such files: {join_names(names)}. "
            f"To get one, add --file '{names[0]}*'; to keep it as a result, submit with --outputs"
        )
    return bool(names)


def _find_top(client: JobApi, name: str) -> Path:
    """Return the directory here that stands for the sandbox, if this one is where the job began."""
    start = Path(client.definition(name).get("cwd", "."))
    if start.is_absolute() or not start.parts:
        return find_project_root(Path.cwd()) or Path()
    if Path.cwd().parts[-len(start.parts) :] != start.parts:
        raise InvalidUsage(f"{name} has run in {start}; go there, or name the top of the project")
    return Path.cwd().parents[len(start.parts) - 1]
