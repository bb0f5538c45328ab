"""Uploads the files and the environment of a plan, and adds them to its job; see `request.py`."""

import os
from collections.abc import Iterable

from trimast.jobs.description import BadDescription
from trimast.jobs.environments.sources import sends_local_code
from trimast.jobs.plan import Plan
from trimast.jobs.request import JobRequest
from trimast.jobs.script_files import find_own_script
from trimast.jobs.shared_steps import run_once
from trimast.jobs.stdin_file import attach_stdin
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST
from trimast.net.client.api_client import ApiClient
from trimast.net.client.uploads import ContentChanged
lazy from trimast.jobs.bundle import upload_files
lazy from trimast.jobs.environments.archives import Archive, discard_archive
lazy from trimast.jobs.environments.layout import pack_scaffold, translate_paths
lazy from trimast.jobs.placeholder_sample import encode_placeholders


def upload_plan(api: ApiClient, plan: Plan) -> Plan:
    """Upload all that a plan needs, and return it with the job to submit.

    Raises:
        BadDescription, ClusterError
    """
    plan = attach_files(api, plan)
    if plan.job.sends_stdin:
        plan = plan._replace(job=attach_stdin(api, plan.job))
    if plan.archive is None:
        return plan
    return plan._replace(job=attach_environment(api, plan.job, plan.archive))


def attach_files(api: ApiClient, plan: Plan) -> Plan:
    """Upload the selection of a plan. Return the plan with the `uris` and paths of the sandbox."""
    placeholders = _upload_placeholders(api, plan)
    if not plan.sends_files:
        return plan._replace(job=plan.job._replace(uris=[*plan.job.uris, *placeholders]))
    job = plan.job
    project = plan.sources.project
    uris, selection = run_once(
        ("upload", plan.key),
        lambda: upload_files(
            api, plan.selection, plan.select_files, has_project=project is not None
        ),
    )
    if not job.inherits_environment:
        if scaffold := pack_scaffold(job, project, plan.shims):
            uri = {
                "value": _upload(api, scaffold),
                "output_file": ".trimast-cwd.tar",
                "cache": True,
            }
            uris = [uri, *uris]
        job = translate_paths(job, project)
    volumes = [_mark_if_sent(volume, job.files) for volume in job.volumes]
    job = job._replace(uris=[*job.uris, *uris, *placeholders], volumes=volumes)
    return plan._replace(job=job, selection=selection)


def _upload_placeholders(api: ApiClient, plan: Plan) -> list[dict[str, object]]:
    """Upload the list of a batch job's placeholders. Return its entry of `uris`, if it has any."""
    job = plan.job
    if job.inherits_environment or job.is_long_lived:
        return []
    script = ""
    if plan.sources.project is None:
        if not plan.is_engine and sends_local_code(job):
            script = find_own_script(job)
        if not script:
            return []
    elif not (plan.selection.omissions or plan.selection.has_only_sources):
        return []
    data = run_once(("placeholders", plan.key, script), lambda: encode_placeholders(plan, script))
    if not data:
        return []
    uri = _upload(api, data)
    return [{"value": uri, "output_file": PLACEHOLDER_LIST, "extract": False, "cache": True}]


def attach_environment(
    api: ApiClient, job: JobRequest, archive: Archive, **options: str
) -> JobRequest:
    """Upload an archive, and return the job with its `environment`, which also gets `options`."""
    try:
        run_once(("upload", archive.tar.uri), lambda: api.upload_all([archive.tar]))
    except ContentChanged:
        discard_archive(archive)
        raise BadDescription(
            "requirements: their copy in this machine's cache was damaged, and has been discarded;"
            " submit the job again"
        ) from None
    uri = {
        "value": archive.tar.uri,
        "output_file": ENVIRONMENT_ARCHIVE,
        "extract": False,
        "cache": True,
    }
    environment = {
        "digest": archive.digest,
        "python": archive.python,
        "import_paths": archive.import_paths,
        **options,
    }
    uris = list(job.uris)
    if archive.generated_files:  # They follow the project, and so replace those of an older build.
        generated = _upload(api, archive.generated_files)
        uris.append({"value": generated, "output_file": ".trimast-generated.tar", "cache": True})
    job = job.with_fields(environment=environment)
    return job._replace(uris=[*uris, uri], has_environment=True)


def _upload(api: ApiClient, data: bytes) -> str:
    return run_once(("upload", data), lambda: api.upload(data))


def _mark_if_sent(volume: str, files: Iterable[str]) -> str:
    """Prefix a volume with ./ if it names a file that is sent, and so cannot be a named volume."""
    source = volume.partition(":")[0]
    for file in files:
        path = os.path.normpath(file)
        if source == os.path.basename(path) and os.path.isfile(path):
            return f"./{volume}"
    return volume
