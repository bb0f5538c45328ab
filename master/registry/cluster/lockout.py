"""Lists what a theft exposes, and locks the thief out. See `docs/decisions/0125`."""

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.registry.access.auth import AccessCommand, invalid, nothing
from trimast.master.registry.access.auth_state import AccessState, LockoutRecord, revoke_passwords
from trimast.master.registry.cluster.backups import SetRecoveryKey
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.records import SecretKey
from trimast.master.registry.state import RegistryState
from trimast.model.access import AuthorityRecord, IdentityRecord
from trimast.model.identity import IdentityKind
from trimast.model.releases import FeatureGate
from trimast.model.value import Value


class Exposure(Struct, frozen=True):
    """Something that a thief gets.

    Attributes:
        sources: The stolen things that give it. A backup needs its recovery key.
        remedy: What a lockout does about it, or "" if only people can act.
        advice: What people must still do, or "".
        stored_in: The fields of `AccessState` and the files of an identity directory that hold it.
    """

    name: str
    sources: tuple[str, ...]
    remedy: str = ""
    advice: str = ""
    stored_in: tuple[str, ...] = ()


EXPOSURES: Final = (
    Exposure(
        "the key of the CA, which signs certificates for any name",
        ("master", "backup"),
        remedy="replaced",
        stored_in=("authorities", "authority.json", "replacement.json", "founding"),
    ),
    Exposure(
        "the registry key, which opens the CA and the secrets, and yields the tokens of pools",
        ("master", "backup"),
        remedy="replaced",
        stored_in=("lockout", "registry.key"),
    ),
    Exposure(
        "the keys of the stolen machines, and of those that the thief may have added",
        ("master", "agent", "laptop"),
        remedy="revoked",
        advice="Check the remaining machines: trimast access. If the files of `trimast tls "
        "provision` were stolen too, replace every master, and repeat the lockout.",
        stored_in=("identities", "names_of_keys", "key.pem", "cert.pem"),
    ),
    Exposure(
        "logins, including that of `trimast init` and those of viewers such as Prometheus",
        ("master", "agent", "laptop"),
        remedy="ended",
        advice="Give programs new logins too. For Prometheus, run `trimast prometheus` again.",
        stored_in=("identities", "logins", "login_expiries"),
    ),
    Exposure(
        "single sign-on, whose provider the thief may have changed, and its refresh tokens",
        ("master", "laptop", "backup"),
        remedy="turned off",
        advice="If users sign on, end their sessions and replace any client secret at the "
        "provider, check the groups in `trimast access`, and repeat: trimast auth sso set",
        stored_in=("provider", "renewals"),
    ),
    Exposure("browser sessions and links", ("laptop",), remedy="ended", stored_in=("sessions",)),
    Exposure(
        "join tokens and templates",
        ("master", "agent", "laptop"),
        remedy="deleted",
        advice="Replace the join tokens that you have stored: trimast token agent. Write new "
        "templates: trimast template issue DIRECTORY --masters NAME",
        stored_in=("tokens",),
    ),
    Exposure(
        "the passwords of the setting `credentials`",
        ("master", "laptop"),
        remedy="revoked",
        advice="If the cluster has passwords, change each: trimast config set credentials FILE",
    ),
    Exposure(
        "the recovery key",
        ("laptop", "backup"),
        remedy="replaced",
        advice="Make a backup: trimast backup. Restoring an older one lets the thief in again.",
    ),
    Exposure(
        "permissions, accounts, jobs, frameworks, pools and the policy that the thief has changed",
        ("master", "laptop"),
        advice="Before you set new secrets, undo the changes to permissions, accounts, jobs, "
        "frameworks, pools and the policy that nobody recognizes: trimast audit",
        stored_in=("grants", "accounts", "revoked_users", "handovers", "group_grants", "members"),
    ),
    Exposure(
        "the values of secrets, and the variables and files of jobs",
        ("master", "agent", "laptop", "backup"),
        advice="Change the passwords that jobs have in their variables, commands or files.",
    ),
    Exposure(
        "the credentials of other systems",
        ("master", "agent", "laptop"),
        advice="Change what the stolen machines used for result and backup stores, image "
        "registries, package indexes and clouds. If the CA was your own, revoke it at its issuer.",
    ),
)
"""All that a stolen master, agent, laptop or backup gives. `trimast lockout` prints this table."""


class Suspects(Value):
    """The machines whose keys a thief may have.

    Attributes:
        stolen: The ids of the stolen machines.
        since_ms: The earliest time of the theft, on the cluster clock.
        kept: The ids of machines that have joined since, for which the administrator vouches.
    """

    stolen: tuple[str, ...]
    since_ms: int
    kept: tuple[str, ...]

    def includes(self, machine: IdentityRecord) -> bool:
        if machine.name in self.stolen:
            return True
        return machine.enrolled_at_ms >= self.since_ms and machine.name not in self.kept


class BeginLockout(AccessCommand):
    """Ends every credential that a thief may have, and begins to rotate the authority.

    This is a single command, because any credential that outlived another could earn a new one.
    It therefore visits all identities in one event loop iteration, however many there are.

    Attributes:
        replaces: The signing authority, as the leader has read it. Each lockout seals it anew, so
            a concurrent lockout by the thief cannot follow this one.
        authority: The next authority, sealed with the new registry key.
        login: The administrator with a new key, or None if a master has sent the request.
        recipient: The public half of the new recovery key.
    """

    replaces: AuthorityRecord
    authority: AuthorityRecord
    lockout: LockoutRecord
    suspects: Suspects
    login: IdentityRecord | None
    recipient: str

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        outcome = super().apply(state, commit)
        if outcome is APPLIED:
            # The next backup has the new registry key, so the old recovery key must not open it.
            SetRecoveryKey(self.recipient).store(state)
            if state.policy is not None:
                # The thief may have set other passwords since the leader built this command.
                revoked = revoke_passwords(self.lockout.revoked_passwords, state.policy.passwords)
                state.access.lockout = replace(self.lockout, revoked_passwords=revoked)
        return outcome

    def _change(self, access: AccessState, at_ms: int) -> Outcome:
        if access.authorities[:1] != (self.replaces,):
            return invalid("the authority has changed meanwhile; repeat the lockout")
        if self.login is not None and not access.is_administrator(self.login.name):
            return invalid(f"{self.login.name} is no longer an administrator; run this on a master")
        access.tokens.clear()
        access.sessions.clear()
        access.login_expiries.clear()
        access.renewals.clear()
        access.provider = None
        for name, identity in list(access.identities.items()):
            if not self._is_kept(identity):
                access.remove_identity(name)
        if self.login is not None:
            access.put_identity(replace(self.login, enrolled_at_ms=at_ms))
        # This abandons a rotation in progress, whose other authority the thief has as well.
        access.authorities = (self.lockout.stolen_authority, self.authority)
        access.lockout = self.lockout
        return APPLIED

    def _is_kept(self, identity: IdentityRecord) -> bool:
        match identity.kind:
            case IdentityKind.MASTER:
                return identity.keys[0] in dict(self.lockout.wrapped_keys)
            case IdentityKind.AGENT:
                return not self.suspects.includes(identity)
            case IdentityKind.USER:
                return False

    def __str__(self) -> str:
        stolen = ", ".join(self.suspects.stolen) or "credentials"
        return f"begin a lockout after the theft of {stolen}"


class ResealSecret(Command):
    """Stores the value of a secret under the new registry key, unless it has been set since."""

    key: SecretKey
    replaces: bytes
    sealed: bytes

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        secret = state.secrets.get(self.key)
        if secret is None or secret.sealed != self.replaces:
            return nothing(f"the {self.key} has changed meanwhile")
        state.secrets[self.key] = replace(secret, sealed=self.sealed)
        return APPLIED

    def __str__(self) -> str:
        return f"encrypt {self.key} with the new key"


class ResealVariables(Command):
    """Stores the inherited variables of jobs under the new registry key."""

    SINCE = FeatureGate.INHERITED_VARIABLES

    digest: bytes
    sealed: bytes

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        sets = state.jobs.variables.sets
        known = sets.get(self.digest)
        if known is None or len(known.sealed) != len(self.sealed):
            return nothing("no job has these variables any more")
        sets[self.digest] = replace(known, sealed=self.sealed)
        return APPLIED

    def __str__(self) -> str:
        return "encrypt the variables of jobs with the new key"


class FinishLockout(AccessCommand):
    """Lets the cluster give out credentials again, once `authority` is the only one."""

    authority: AuthorityRecord

    def _change(self, access: AccessState, _at_ms: int) -> Outcome:
        lockout = access.lockout
        if lockout is None or lockout.is_finished or access.authorities != (self.authority,):
            return nothing("no lockout has reached its last step")
        # A pool may have proposed a token from the old registry key just behind `BeginLockout`.
        access.tokens.clear()
        access.lockout = replace(lockout, is_finished=True)
        return APPLIED

    def __str__(self) -> str:
        return "finish the lockout"
