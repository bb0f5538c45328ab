"""Pins each version of a job to one image, although its tag may move.

Only agents have the credentials for registries. So the first attempt of a version pulls the tag and
reports the digest, and all later attempts are told to run that digest. A local image has
no digest. Its id is pinned instead, on the machines that have that image.
"""

from msgspec.structs import replace

from trimast.master.registry.jobs.history import version_of_attempt
from trimast.master.registry.jobs.records import ImagePin, JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.jobs.image_reference import is_digest, is_image_id, is_local, is_tag, with_digest
from trimast.model.jobs.process_options import ProcessOptions
from trimast.model.status_update import IMAGE_DIGEST_LABEL, StatusUpdate
from trimast.model.task import TaskInfo, image_name_of
from trimast.model.task_lifecycle import TaskState


def find_pin(job: JobRecord, version: int) -> ImagePin | None:
    """Return the pin of a version, or None if its tasks run the image as it is named."""
    return next((pin for pin in job.image_pins if pin.version == version), None)


def pinned_image_of(job: JobRecord, version: int) -> str:
    """Return the digest or local image id that a version runs, or "" if there is none."""
    pin = find_pin(job, version)
    if pin is None:
        return ""
    return pin.digest or pin.local_id


def with_open_pin(job: JobRecord, image: str = "") -> JobRecord:
    """Return a job whose version is new, prepared to record the digest of that version."""
    if job.schedule is not None:
        return job
    if not is_tag(image_name_of(job.info.run.template)):
        return job
    if is_digest(image):
        return _with_pin(job, ImagePin(job.version, image, has_run=True, is_from_rollback=True))
    return _with_pin(job, ImagePin(job.version, local_id=image, is_from_rollback=bool(image)))


def pin_update(before: JobRecord, job: JobRecord, *, has_new_tasks: bool, image: str) -> JobRecord:
    """Return an updated job with its pins. A version that only moves instances keeps the image."""
    needed = {version.number for version in job.earlier_versions}
    needed.update(version.number for version in job.history)
    job = replace(job, image_pins=tuple(pin for pin in job.image_pins if pin.version in needed))
    if has_new_tasks:
        return with_open_pin(job, image)
    pin = find_pin(before, before.version)
    if pin is None:
        return job
    return _with_pin(job, replace(pin, version=job.version))


def awaits_digest(job: JobRecord) -> bool:
    """Return whether only one instance may start, since the others need its digest.

    A gang cannot wait, and an update must not keep the old version from restarting. Their attempts
    are replaced if they turn out to have another image.
    """
    if not job.image_pins or job.newest_version > 1 or job.info.policy.is_gang:
        return False
    if is_local(image_name_of(job.info.run.template)):
        return False
    return not job.image_pins[0].has_run


def record_digest(state: RegistryState, task: TaskRecord, update: StatusUpdate, at_ms: int) -> bool:
    """Pin the task's version if it is the first to run. Return False if it has another image."""
    if task.info.container is None:
        return True
    job = state.jobs.records.get(task.instance_id.job)
    if job is None or task.fence < job.index:
        return True
    reported = dict(update.labels).get(IMAGE_DIGEST_LABEL, "")
    if " " in reported and job.info.policy.is_service:
        _adopt_image(state, job, task, reported, at_ms)
        return True
    pin = _pin_of_task(state, job, task)
    if pin is None:
        return True
    if pin.digest:
        return reported == pin.digest or not is_digest(reported)
    has_run = update.state in (TaskState.RUNNING, TaskState.FINISHED) or update.summary is not None
    if is_digest(reported) and not pin.local_id:
        pin = ImagePin(pin.version, reported)
    elif is_image_id(reported) and not pin.local_id:
        pin = replace(pin, local_id=reported)
    elif pin.has_run or not has_run:
        return True
    state.jobs.put(_with_pin(job, replace(pin, has_run=True)), at_ms)
    return True


def _adopt_image(
    state: RegistryState, job: JobRecord, task: TaskRecord, reported: str, at_ms: int
) -> None:
    """Pin a version that runs without a pin to a task's image.

    Args:
        reported: `ID NAME`. The name has a digest if a registry has the image.
    """
    name = image_name_of(task.info)
    if not is_tag(name):
        return
    version = _version_of_task(state, job, task)
    if version is None or pinned_image_of(job, version):
        return
    image_id, _, full_name = reported.partition(" ")
    digest = full_name.partition("@")[2]
    # The task may have a short name from another registry, whose digest is of no use.
    if is_digest(digest) and full_name == with_digest(name, digest):
        state.jobs.put(_with_pin(job, ImagePin(version, digest, has_run=True)), at_ms)
    elif is_image_id(image_id):
        state.jobs.put(_with_pin(job, ImagePin(version, has_run=True, local_id=image_id)), at_ms)


def _with_pin(job: JobRecord, pin: ImagePin) -> JobRecord:
    """Return the job with this pin in place of the one that its version has."""
    others = (other for other in job.image_pins if other.version != pin.version)
    return replace(job, image_pins=(*others, pin))


def _pin_of_task(state: RegistryState, job: JobRecord, task: TaskRecord) -> ImagePin | None:
    version = _version_of_task(state, job, task)
    if version is None:
        return None
    return find_pin(job, version)


def _version_of_task(state: RegistryState, job: JobRecord, task: TaskRecord) -> int | None:
    if not job.info.policy.is_service:
        return version_of_attempt(job, task.instance_id.attempt)
    instance = state.jobs.instance(job.info.name, task.instance_id.number)
    if instance is None:
        return None
    if instance.outgoing is not None and instance.outgoing.attempt == task.instance_id.attempt:
        return instance.outgoing.version
    if instance.is_running and instance.attempt == task.instance_id.attempt:
        return instance.version
    return None


def pin_image(state: RegistryState, job: JobRecord, task: TaskRecord) -> TaskInfo:
    """Return a task with the digest of its version, or else with the order to look that up."""
    container = task.info.container
    if container is None or container.image is None:
        return task.info
    pin = _pin_of_task(state, job, task)
    if pin is None:
        return task.info
    if pin.digest:
        image = replace(container.image, name=with_digest(container.image.name, pin.digest))
    else:
        image = replace(container.image, always_pull=True)
    return replace(task.info, container=replace(container, image=image))


def pin_local_image(
    state: RegistryState, job: JobRecord, task: TaskRecord, options: ProcessOptions
) -> ProcessOptions:
    """Return the options of a task with the local image of its version, if that has one."""
    pin = _pin_of_task(state, job, task)
    if pin is None:
        return options
    return replace(options, local_image_id=pin.local_id)


def current_image(job: JobRecord) -> str:
    """Return the image of the job's version, with its digest if that is known; "" for none."""
    name = image_name_of(job.info.run.template)
    pin = find_pin(job, job.version)
    if not name or pin is None or not pin.digest:
        return name
    return f"{name}@{pin.digest}"
