"""Encrypts the variables that a submitted job inherits, and compares them with its namesake's."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from trimast.auth.identity_directory import TlsFilesRefused
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call
from trimast.master.auth.secret_cipher import NoSecretsKey, SecretCipher
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.variables import VariableSet
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.names import name_of
from trimast.model.releases import FeatureGate

NAMES_SHOWN: Final = 10
_NOT_SENT: Final = "the job gets none of your variables, so name them with --env, or pass --clean"


class SealedVariables(NamedTuple):
    """The result of `seal_variables`.

    Attributes:
        notes: Why the job cannot have its variables, if that is so.
    """

    variables: VariableSet | None = None
    notes: tuple[str, ...] = ()

    @property
    def digest(self) -> bytes:
        return b"" if self.variables is None else self.variables.digest


def seal_variables(
    call: Call, cipher: SecretCipher, variables: Mapping[str, str]
) -> SealedVariables:
    """Encrypt the `inherited_env` of a job, if the cluster can keep it secret."""
    if not variables:
        return SealedVariables()
    if not call.registry.follows(FeatureGate.INHERITED_VARIABLES):
        return SealedVariables(notes=(f"{_NOT_SENT}: not all masters are upgraded",))
    try:
        return SealedVariables(cipher.encrypt_variables(call.user, variables))
    except NoSecretsKey as error:
        return SealedVariables(notes=(f"{_NOT_SENT}: {error}",))


def keep_stored_variables(
    call: Call, cipher: SecretCipher, job: JobInfo, known: JobRecord, variables: Mapping[str, str]
) -> JobInfo:
    """Return a job with the digest of its namesake, if only a new key makes them differ.

    Raises:
        ApiError: The job differs from the caller's own in its variables, and in nothing else.
    """
    digest = known.info.run.variables_digest
    kept = job.with_run(variables_digest=digest)
    is_over = known.ended_at_ms is not None and job.count <= known.info.count
    if job.run.variables_digest == digest or is_over or not kept.runs_like(known.info):
        return job
    stored = call.registry.jobs.variables.sets.get(digest)
    # Nobody else may learn the names, or test a guess of the values.
    if known.user != call.user or (stored is not None and stored.user != call.user):
        return job
    try:
        earlier = {} if stored is None else cipher.decrypt_variables(stored)
    except NoSecretsKey, TlsFilesRefused:
        return job
    names = sorted({name for name, _ in earlier.items() ^ variables.items()})
    if not names:
        return kept
    shown = ", ".join(names[:NAMES_SHOWN])
    if len(names) > NAMES_SHOWN:
        shown += f" and {len(names) - NAMES_SHOWN} more"
    raise ApiError(
        409,
        f"{name_of(job.name)} was submitted with other values of {shown}, so nothing was changed;"
        " choose another name, or pass --replace. A job with --clean gets none of your variables",
    )
