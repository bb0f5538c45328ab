"""Commands that create and rotate the cluster's certificate authority."""

from msgspec.structs import replace

from master.registry.access.command import AccessCommand, nothing
from master.registry.access.state import AccessState
from master.registry.outcome import APPLIED, Outcome
from trimast.model.access import Grant, Level
from trimast.model.access_records import AuthorityRecord, IdentityRecord, TokenRecord


class CreateAuthority(AccessCommand):
    """Creates the certificate authority, the first identities and the first administrator.

    Attributes:
        admin: The name of one of the users in `identities`.
    """

    authority: AuthorityRecord
    identities: tuple[IdentityRecord, ...]
    admin: str
    tokens: tuple[TokenRecord, ...] = ()
    viewers: tuple[str, ...] = ()

    def _change(self, access: AccessState, at_ms: int) -> Outcome:
        if access.has_authority:
            return nothing("the cluster has an authority already")
        access.authorities = (self.authority,)
        for identity in self.identities:
            access.put_identity(replace(identity, enrolled_at_ms=at_ms))
        access.grants[self.admin] = Grant(Level.ADMIN)
        for viewer in self.viewers:
            access.grants[viewer] = Grant(Level.VIEWER)
        for token in self.tokens:
            access.put_token(token, at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"create the authority, with administrator {self.admin}"


class RotateAuthority(AccessCommand):
    """Starts a rotation by trusting a new authority in addition to the old one.

    The old one still signs, because peers that do not know the new one yet could not verify its
    certificates.
    """

    authority: AuthorityRecord

    def _change(self, access: AccessState, _at_ms: int) -> Outcome:
        if len(access.authorities) != 1:
            return nothing("the cluster has no authority of its own, or is rotating it already")
        access.authorities = (*access.authorities, self.authority)
        return APPLIED

    def __str__(self) -> str:
        return "begin to rotate the authority"


class SwitchAuthority(AccessCommand):
    """Makes the new authority sign, as the second step. The old one stays trusted."""

    def _change(self, access: AccessState, _at_ms: int) -> Outcome:
        if len(access.authorities) != 2:
            return nothing("no rotation of the authority has begun")
        access.authorities = access.authorities[::-1]
        return APPLIED

    def __str__(self) -> str:
        return "sign with the new authority"


class FinishRotation(AccessCommand):
    """Completes a rotation by no longer trusting the old authority."""

    def _change(self, access: AccessState, _at_ms: int) -> Outcome:
        if len(access.authorities) != 2:
            return nothing("no rotation of the authority has begun")
        access.authorities = access.authorities[:1]
        return APPLIED

    def __str__(self) -> str:
        return "end the rotation of the authority"
