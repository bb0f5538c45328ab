"""Uploads the current code and packages of a job, with the options of its submission."""

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import NONE, BadDescription, validate_utf8
from trimast.jobs.environments.sources import Sources, choose_for_command
from trimast.jobs.environments.summary import Summary
from trimast.jobs.plan import Plan, make_plan
from trimast.jobs.project import find_project_root
from trimast.jobs.provenance import collect_provenance, describe_checkout, has_commit
from trimast.jobs.recipe import (
    Recipe,
    digest_header,
    digest_text,
    find_checkout_path,
    locate_project,
    record_recipe,
)
from trimast.jobs.request import JobRequest, parse_job
from trimast.jobs.script_files import is_batch_script, read_job_script
from trimast.jobs.uploads import upload_plan
from trimast.model.jobs.sandbox_paths import is_within
from trimast.net.client.api_client import ApiClient
from trimast.net.client.responses import RetryBase

_NAMES_SHOWN: Final = 5


class PreparedUpdate(NamedTuple):
    """An update whose files are uploaded.

    Attributes:
        update: The `CodeUpdate` of the HTTP API.
        changes: A phrase for each kind of difference from the job's current version.
    """

    update: dict[str, Any]
    changes: list[str]
    summary: Summary


def prepare_update(api: ApiClient, base: RetryBase) -> PreparedUpdate:
    """Upload what the submission of a job would send now. Raises ValueError, ClusterError."""
    before = base["fields"].get("provenance") or {}
    has_image = "image" in base["fields"]
    if not before.get("recipe"):
        # The masters refuse this if anything was sent with the job.
        return PreparedUpdate({"runs_in_place": not has_image}, [], Summary())
    recipe = Recipe.decode(before["recipe"])
    job = parse_job({**recipe.fields, "command": recipe.python_command}, is_local=recipe.is_local)
    _check_directory(base, recipe, job)
    sources = choose_for_command(job)
    _check_sources(base, recipe, job, sources)
    shares_directory = not has_image and os.path.isabs(base["fields"].get("cwd", ""))
    update: dict[str, Any] = {"runs_in_place": shares_directory or job.inherits_environment}
    changes = []
    if recipe.slurm_script:
        update["script"] = _read_slurm_script(recipe, job.cwd)
        if digest_text(update["script"]) != recipe.script_digest:
            changes.append(f"script: {recipe.slurm_script}")

    plan = _upload(api, base, job, sources)
    summary = plan.summarize()
    after = collect_provenance(summary, runs_in_place=False)
    if job.inherits_environment:  # The state that submissions share may be from before the fix.
        after |= describe_checkout(Path.cwd())
    after["recipe"] = record_recipe(job, sources, summary, recipe.slurm_script)
    update |= {
        "uris": list(plan.job.uris[len(job.uris) :]),
        "environment": plan.job.verbatim.get("environment"),
        "provenance": after,
    }
    edited = [file.name for file in summary.files if file.mtime_s > recipe.newest_mtime_s]
    _check_edits(base, edited)
    changes += _describe_changes(before, after, edited)
    return PreparedUpdate(update, changes, summary)


def _upload(api: ApiClient, base: RetryBase, job: JobRequest, sources: Sources) -> Plan:
    if sources.script_position is not None and not job.inherits_environment:
        job = job._replace(files=[*job.files, job.words[-1]])
    # The job keeps its command, which is needed here only to find the tools that it calls.
    job = job._replace(command=base["fields"].get("command"))
    plan = make_plan(job, Sources(sources.project, sources.requirements))
    return upload_plan(api, plan)


def _check_directory(base: RetryBase, recipe: Recipe, job: JobRequest) -> None:
    """Accept the directory of the submission, and the same one in another checkout."""
    if os.getcwd() == recipe.directory:
        return
    commit = base["fields"]["provenance"]["commit"]
    is_same_path = bool(commit) and find_checkout_path() == recipe.checkout_path
    has_absolute_paths = any(map(os.path.isabs, _list_paths(job)))
    is_movable = not (job.inherits_environment or has_absolute_paths)
    if is_same_path and is_movable and has_commit(Path.cwd(), commit):
        return
    raise BadDescription(
        f"update: {base['name']} was submitted from another directory, so nothing was retried;"
        f" first run: cd {shlex.quote(recipe.directory)}"
    )


def _list_paths(job: JobRequest) -> list[str]:
    """Return the entries of a recipe's job that may name files to send."""
    entries = [*job.words[-1:], job.project, *job.files, *job.requirements]
    return [os.path.expanduser(entry) for entry in entries if entry not in ("", NONE)]


def _check_sources(base: RetryBase, recipe: Recipe, job: JobRequest, sources: Sources) -> None:
    name = base["name"]
    for script in recipe.python_command[-1:]:
        if not os.path.isfile(script):
            raise BadDescription(f"update: {name} runs {script}, which is missing; restore it")
    # The directory may have become a project, as by a new requirements.txt. That moves no file.
    if locate_project(sources) not in (recipe.project, recipe.project or "."):
        raise BadDescription(
            f"update: the root of the project has moved since {name} was submitted, so its paths"
            " would be wrong; restore the project, or submit a new job"
        )
    sends_files = sources != Sources() or job.files
    if base["has_own_files"] or not sends_files:
        return
    # A former owner must not choose which other files of this machine are sent, or built.
    root = find_project_root(Path.cwd())
    for entry in _list_paths(job):
        if root is None or not (
            os.path.exists(entry) and Path(entry).resolve().is_relative_to(root)
        ):
            raise BadDescription(
                f"update: another user has submitted {name} with {entry}, which is not in this"
                " project; submit a new job"
            )


def _check_edits(base: RetryBase, edited: Sequence[str]) -> None:
    """Refuse a version whose results would in fact come from the old files in a checkpoint."""
    for name in edited:
        if is_within(name, base["fields"].get("checkpoint", "")):
            raise BadDescription(
                f"update: {name} has changed, but the checkpoints of {base['name']} would replace"
                " it; submit a new job"
            )


def _read_slurm_script(recipe: Recipe, cwd: str) -> str:
    path = recipe.slurm_script
    text = read_job_script(path, cwd)
    if not (text and is_batch_script(path, text)) or validate_utf8(text):
        raise BadDescription(f"update: {path} is missing, or no longer a Slurm script; restore it")
    if digest_header(text) != recipe.header_digest:
        raise BadDescription(
            f"update: the #SBATCH or #! lines of {path} have changed, which a retry cannot apply;"
            " restore them and pass --memory or --time-limit, or submit a new job"
        )
    return text


def _describe_changes(
    before: Mapping[str, Any], after: Mapping[str, Any], edited: Sequence[str]
) -> Iterator[str]:
    files = set(edited)
    packages = []
    if not before["is_truncated"]:
        files.update(name for name, _ in before["files"].items() ^ after.get("files", {}).items())
        old = set(before["packages"])
        new = set(after.get("packages", ()))
        packages = [f"+{entry}" for entry in sorted(new - old)]
        packages += [f"-{entry}" for entry in sorted(old - new)]
    if files:
        yield f"files: {_list_some(sorted(files))}"
    if packages:
        yield f"packages: {_list_some(packages)}"
    for topic in ("python", "commit"):
        if after.get(topic) not in (None, "", before[topic]):
            yield f"{topic}: {after[topic]:.12}"


def _list_some(names: Sequence[str]) -> str:
    shown = ", ".join(names[:_NAMES_SHOWN])
    if len(names) <= _NAMES_SHOWN:
        return shown
    return f"{shown}, and {len(names) - _NAMES_SHOWN} more"
