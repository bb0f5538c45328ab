"""Lists all that users own. See docs/decisions/0129-ownership.md.

A new part of the registry fails `tests/master/views/access/test_possessions.py` until it is either
listed here or declared there to have no owner.
"""

from collections.abc import Iterator

from msgspec import Struct

from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.volumes import find_pending_deletions
from trimast.model.access import PossessionKind
from trimast.model.identity import IdentityKind
from trimast.model.resource_kind import kinds_in
from trimast.model.token_limits import TOKEN_ID_CHARS


class Possession(Struct, frozen=True):
    """An object that belongs to one user.

    Attributes:
        owner: The user, or "" if the cluster did not know its users.
        kind: The kind of the object.
        name: Its name or id, or a description if it has neither. It is unique for owner and kind.
    """

    owner: str
    kind: PossessionKind
    name: str


def list_possessions(state: RegistryState) -> Iterator[Possession]:
    """Yield what each user owns. The state may change between two items."""
    yield from _list_jobs(state)
    for framework in list(state.frameworks.values()):
        yield Possession(framework.info.principal, PossessionKind.FRAMEWORK, framework.framework_id)
    yield from _list_volumes(state)
    yield from _list_reservations(state)
    for key in list(state.secrets):
        if not key.role:
            yield Possession(key.user, PossessionKind.SECRET, key.name)
    yield from _list_access(state.access)


def _list_jobs(state: RegistryState) -> Iterator[Possession]:
    """Yield the jobs, and the files that the masters keep for them."""
    files: set[Possession] = set()
    for job in [*state.jobs.records.values(), *state.jobs.past.values()]:
        yield Possession(job.owner, _classify_job(job), job.info.name)
        for uri in (*job.stored_uris, *job.earlier_uris):
            file = Possession(uri.uploader, PossessionKind.JOB_UPLOAD, job.info.name)
            if file not in files:
                files.add(file)
                yield file


def _classify_job(job: JobRecord) -> PossessionKind:
    if job.ended_at_ms is not None:
        return PossessionKind.FINISHED_JOB
    if job.schedule is not None:
        return PossessionKind.CRON_JOB
    return PossessionKind.JOB


def _list_volumes(state: RegistryState) -> Iterator[Possession]:
    for volume in list(state.job_volumes.values()):
        key = volume.key
        name = f"{key.name} (instance {key.number} on {volume.agent_id})"
        yield Possession(key.owner, PossessionKind.VOLUME, name)
    for agent_id in list(state.volumes):
        for volume in find_pending_deletions(state, agent_id):
            key = volume.key
            name = f"{key.name} (instance {key.number} on {agent_id}, fence {volume.held.fence})"
            yield Possession(key.owner, PossessionKind.DELETED_VOLUME, name)


def _list_reservations(state: RegistryState) -> Iterator[Possession]:
    for agent_id, reserved in list(state.reserved.items()):
        # Reservations that differ only in their labels are listed once.
        found: dict[Possession, None] = {}
        for resource in kinds_in(reserved):
            kind = PossessionKind.RESERVATION
            name = resource.name
            if resource.volume is not None:
                kind = PossessionKind.PERSISTENT_VOLUME
                name = resource.volume.persistence_id
            description = f"{name} for {resource.role} on {agent_id}"
            found[Possession(resource.principal, kind, description)] = None
        yield from found


def _list_access(access: AccessState) -> Iterator[Possession]:
    """Yield permissions and credentials. Commands change them in a copy of `access`."""
    for user, grant in access.grants.items():
        yield Possession(user, PossessionKind.GRANT, grant.level.value)
    names_of_keys = dict(access.names_of_keys)
    for key, (kind, name) in names_of_keys.items():
        if kind is IdentityKind.USER:
            yield Possession(name, PossessionKind.LOGIN, _abbreviate(key))
    for key, renewal in list(access.renewals.items()):
        if key not in names_of_keys:
            yield Possession(renewal.user, PossessionKind.LOGIN, _abbreviate(key))
    for session in list(access.sessions.values()):
        identity = names_of_keys.get(session.key)
        if identity is not None and not session.is_ended:
            _, user = identity
            yield Possession(user, PossessionKind.SESSION, _abbreviate(session.digest))
    for token in list(access.tokens.values()):
        if not token.uses:
            continue
        token_id = _abbreviate(token.digest)
        yield Possession(token.author, PossessionKind.TOKEN, token_id)
        if token.kind is IdentityKind.USER and token.name != token.author:
            yield Possession(token.name, PossessionKind.TOKEN, token_id)


def _abbreviate(digest: bytes) -> str:
    return digest.hex()[:TOKEN_ID_CHARS]
