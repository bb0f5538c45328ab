"""The routes for tokens, permissions and the certificate authority."""

import asyncio
from ipaddress import ip_network
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import Struct

from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.names import show_name
from trimast.master.api.pages import Listing
from trimast.master.api.router import Body, Call, Count, route
from trimast.master.auth.guard import MasterAccess
from trimast.master.auth.http_credentials import find_caller_login
from trimast.master.registry.access.auth import (
    LOCKOUT_IN_PROGRESS,
    CreateToken,
    DeleteToken,
    FinishRotation,
    GrantAccess,
    MapAccount,
    RevokeIdentity,
    RotateAuthority,
    SwitchAuthority,
    forget_master,
)
from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.clock import ClockReading
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.views.access.possessions import Possession, list_possessions
from trimast.model.access import (
    AuthorityRecord,
    Grant,
    IdentityRecord,
    Level,
    PossessionKind,
    TemplateTerms,
    TokenRecord,
    Verb,
    role_of_team,
    validate_granted_roles,
)
from trimast.model.addresses import split_host_port
from trimast.model.agent import parse_agent_limits
from trimast.model.framework import validate_role
from trimast.model.identity import MASTERS_ROOT, IdentityKind, is_name
from trimast.model.token_limits import (
    SPARES_MAX,
    TEMPLATE_USES,
    TEMPLATE_VALID_MS,
    TOKEN_ID_CHARS,
    validate_token_limits,
)
from trimast.model.units import DAY_MS

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.master.auth.certificates import Signer

LOGIN_MAX_MS: Final = 3_650 * DAY_MS
_JOB_KINDS: Final = (
    PossessionKind.JOB,
    PossessionKind.CRON_JOB,
    PossessionKind.FINISHED_JOB,
    PossessionKind.JOB_UPLOAD,
)


class Permissions(Body, frozen=True):
    """The permissions of a user.

    Attributes:
        level: What the user may do.
        roles: The roles that the user may use; empty for all. `team/*` stands for all roles below
            `team`, and `*` is only the default role.
        users: The Unix users that the user's tasks may run as; empty for all.
        priority_max: The highest priority of the user's jobs. Operators may use any.
    """

    level: Level
    roles: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    priority_max: Annotated[int, msgspec.Meta(ge=0, le=100)] = 0


class GroupPermissions(Permissions, frozen=True):
    """The permissions of the members of a group at the sign-on provider.

    Attributes:
        level, roles, users, priority_max: As for a user.
        has_same_account: The tasks of each member run as the Unix account of the same name.
    """

    has_same_account: bool = False


class AccountMapping(Body, frozen=True):
    """The Unix account for the tasks of a user.

    Attributes:
        login: The name of an account that exists on the agents, or "" for the assigned uid.
    """

    login: Annotated[str, msgspec.Meta(max_length=64)]


class Token(Body, frozen=True):
    """A token with which machines or a user join the cluster.

    Attributes:
        kind: What may join with it.
        name: The user that it is for; empty for machines.
        uses: How often it may still be used.
        expires_at_ms: Its expiry, in milliseconds since the Unix epoch.
        resources: The most that its agents may offer, such as `cpus:8;mem:16000`.
        attributes: The attributes of its agents, such as `zone:a`.
        is_same_person: It is for the previous holder of a revoked user name.
        login_ms: How long a user's login with it lasts, in spite of renewals; 0 for no limit.
        valid_ms: Its lifetime, which needs no correct clock. Unless 0, it replaces `expires_at_ms`.
    """

    kind: IdentityKind
    uses: Count
    expires_at_ms: Count
    name: str = ""
    resources: str = ""
    attributes: str = ""
    is_same_person: bool = False
    login_ms: Annotated[int, msgspec.Meta(ge=0, le=LOGIN_MAX_MS)] = 0
    valid_ms: Count = 0


class Template(Body, frozen=True):
    """A token for any number of machines, which outlasts rotations of the authority.

    Attributes:
        kind: master or agent.
        key: The private Ed25519 key with which the masters prove themselves, in hexadecimal.
        addresses: Where its machines look for the masters, each as `host:port`.
        networks: The networks from which machines may join, such as `10.0.0.0/24`; empty for all.
        spares: How many masters it admits beyond the wanted size.
        resources, attributes: The limits of its agents, as for a token.
    """

    kind: IdentityKind
    key: Annotated[str, msgspec.Meta(min_length=64, max_length=64)]
    addresses: Annotated[tuple[str, ...], msgspec.Meta(max_length=64)]
    networks: Annotated[tuple[str, ...], msgspec.Meta(max_length=64)] = ()
    spares: Annotated[int, msgspec.Meta(ge=0, le=SPARES_MAX)] = 0
    resources: str = ""
    attributes: str = ""


class KnownToken(Struct, frozen=True):
    """A token that the masters have stored.

    Attributes:
        digest: The SHA-256 of its secret, in hexadecimal.
        author: The user or master that has created it, or "" if that is unknown.
        uses: How often it may still be used.
        kind, name, expires_at_ms, login_ms: As in the request that has created it.
        resources, attributes, is_same_person: Not reported, and always empty or false.
        is_template: Whether it is a template, which lasts until it is revoked.
    """

    digest: str
    author: str
    kind: IdentityKind
    name: str
    uses: int
    expires_at_ms: int
    login_ms: int
    is_template: bool
    resources: str = ""
    attributes: str = ""
    is_same_person: bool = False


class NextAuthority(Body, frozen=True):
    """The authority to rotate to. By default, the leader creates one.

    Attributes:
        chain: An intermediate CA of the operator with its issuers, in PEM format.
        key: The key of that CA, in PEM format.
        generate: Create an authority even if the current one is the operator's.
    """

    chain: str | None = None
    key: str = ""
    generate: bool = False


class KnownName(Struct, frozen=True):
    """A machine or a user that has joined.

    Attributes:
        kind: master, agent or user.
        name: Its id or name.
        keys: The number of its keys. A user has one for each machine.
        addresses: For a master, `raft/grpc/http`, each as `host:port`.
        expires_at_ms: When the last login of a user ends, or null if one of them never does.
        template: The id of the template that has admitted a machine, or "" if none is known.
    """

    kind: IdentityKind
    name: str
    keys: int
    addresses: str
    expires_at_ms: int | None
    template: str


class Access(Struct, frozen=True):
    """Everybody who may use the cluster.

    Attributes:
        identities: The machines and users.
        tokens: The tokens, without their secrets and the traits of their agents.
        grants: The permissions of each user.
        authorities: The trusted certificate authorities in PEM format. The first one signs.
        has_retired_authority: Whether the second authority is the old one instead of the next one.
        accounts: The uid of each user, or the name of the Unix account that replaces it.
        now_ms: The leader's wall clock, to which the times of expiry refer.
        removed_masters: The masters that an operator has removed from the quorum.
        group_grants: The permissions of each group at the sign-on provider.
        groups: The groups of each user who signs on, as of the latest sign-on or renewal.
    """

    identities: list[KnownName]
    tokens: list[KnownToken]
    grants: dict[str, Permissions]
    authorities: list[str]
    has_retired_authority: bool
    accounts: dict[str, str]
    now_ms: int
    removed_masters: list[str]
    group_grants: dict[str, GroupPermissions]
    groups: dict[str, list[str]]


class AccessRoutes(Struct, frozen=True):
    access: MasterAccess
    leader_check: LeaderCheck

    @route("GET", "/v1/access", Verb.ADMIN)
    async def show_access(self, call: Call) -> Access:
        """Show the machines, users, tokens, permissions and certificate authorities."""
        access = call.registry.access.copy()
        access.assign_uids()  # After an upgrade, the next change of access stores the same uids.
        clock = call.registry.clock
        return Access(
            removed_masters=list(call.registry.autopilot.removed),
            now_ms=clock.to_wall(call.leader.clock_ms()),
            identities=[
                _describe_identity(access, identity, clock)
                for identity in access.identities.values()
            ],
            tokens=[_describe_token(token, clock) for token in access.tokens.values()],
            grants={
                user: Permissions(grant.level, grant.roles, grant.users, grant.priority_max)
                for user, grant in access.grants.items()
            },
            group_grants={
                name: GroupPermissions(
                    **msgspec.structs.asdict(group.grant), has_same_account=group.has_same_account
                )
                for name, group in access.group_grants.items()
            },
            groups={user: list(member.groups or ()) for user, member in access.members.items()},
            authorities=[
                authority.certificate_pem.decode("ascii") for authority in access.authorities
            ],
            has_retired_authority=access.has_retired_authority,
            accounts={
                user: account.login or str(account.uid) for user, account in access.accounts.items()
            },
        )

    @route("PUT", "/v1/tokens/{digest}", Verb.ADMIN)
    async def create_token(self, call: Call, digest: str, body: Token) -> None:
        """Store a token. The client chooses its secret, which the masters never store.

        Args:
            digest: The SHA-256 of the secret, in hexadecimal.
        """
        if body.kind is IdentityKind.USER:
            _check_name(body.name)
        elif body.login_ms:
            raise ApiError(400, "login_ms: only the logins of users can expire")
        clock_ms = call.leader.clock_ms()
        valid_ms = body.valid_ms or body.expires_at_ms - call.leader.state.to_wall(clock_ms)
        if error := validate_token_limits(body.kind, uses=body.uses, valid_ms=valid_ms):
            raise ApiError(400, error)
        author = current_principal().by
        origin = find_caller_login(call.request, call.registry.access)
        try:
            trusted = parse_agent_limits(body.resources, body.attributes)
        except ValueError as error:
            raise ApiError(400, str(error)) from None
        record = TokenRecord(
            digest=_parse_digest(digest),
            kind=body.kind,
            name=body.name,
            uses=body.uses,
            ends_at_ms=clock_ms + valid_ms,
            trusted=trusted,
            is_same_person=body.is_same_person,
            author=author,
            login_ms=body.login_ms,
            author_login=origin.key,
            author_session=origin.session,
            valid_ms=valid_ms,
        )
        await call.commit(CreateToken(record))

    @route("PUT", "/v1/templates/{digest}", Verb.ADMIN)
    async def create_template(self, call: Call, digest: str, body: Template) -> None:
        """Store a template. It is listed and deleted like a token.

        Args:
            digest: The SHA-256 of the secret, in hexadecimal.
        """
        from trimast.auth.endorsement import identify_key  # See `master/auth/guard.py`.

        if body.kind is IdentityKind.USER:
            raise ApiError(400, "kind: a template is for masters or for agents")
        signer = require_signer(self.access, call.registry.access)
        try:
            for address in body.addresses:
                split_host_port(address)
            key = bytes.fromhex(body.key)
            trusted = parse_agent_limits(body.resources, body.attributes)
            terms = TemplateTerms(
                key_id=identify_key(key),
                sealed_key=signer.seal.close(key),
                addresses=body.addresses,
                networks=tuple(str(ip_network(network)) for network in body.networks),
                spares=body.spares,
            )
        except ValueError as error:
            raise ApiError(400, f"invalid template: {error}") from None
        origin = find_caller_login(call.request, call.registry.access)
        record = TokenRecord(
            digest=_parse_digest(digest),
            kind=body.kind,
            name="",
            uses=TEMPLATE_USES,
            ends_at_ms=call.leader.clock_ms() + TEMPLATE_VALID_MS,
            trusted=trusted,
            author=current_principal().by,
            author_login=origin.key,
            author_session=origin.session,
            template=terms,
        )
        await call.commit(CreateToken(record))

    @route("DELETE", "/v1/tokens/{digest}", Verb.ADMIN)
    async def delete_token(self, call: Call, digest: str) -> None:
        """Invalidate a token before it expires.

        Args:
            digest: The SHA-256 of the secret, in hexadecimal.
        """
        await call.commit(DeleteToken(_parse_digest(digest)))

    @route("GET", "/v1/users/{user}/possessions", Verb.ADMIN)
    async def list_user_possessions(self, call: Call, user: str) -> Listing[Possession]:
        """List all that a user owns, ordered by kind and name.

        Args:
            user: The name of the user, who may be revoked.
        """
        return Listing(
            list_possessions(call.registry),
            key=lambda possession: f"{possession.kind} {possession.name}",
            row=lambda possession: _name_for_caller(call, possession),
            matches=lambda possession: possession.owner == user,
        )

    @route("PUT", "/v1/grants/{user}", Verb.ADMIN)
    async def grant_permissions(self, call: Call, user: str, body: Permissions) -> None:
        """Replace the permissions of a user.

        Args:
            user: The name of the user.
        """
        _check_name(user)
        if error := validate_granted_roles(body.roles):
            raise ApiError(400, f"roles: {error}")
        grant = Grant(body.level, body.roles, body.users, body.priority_max)
        await call.commit(GrantAccess(user, grant))

    @route("DELETE", "/v1/grants/{user}", Verb.ADMIN)
    async def remove_permissions(self, call: Call, user: str) -> None:
        """Remove all permissions of a user.

        Args:
            user: The name of the user.
        """
        await call.commit(GrantAccess(user, None))

    @route("PUT", "/v1/accounts/{user}", Verb.ADMIN)
    async def map_account(self, call: Call, user: str, body: AccountMapping) -> None:
        """Choose the Unix account with which the new tasks of a user run.

        Args:
            user: The name of the user, or `role:ROLE` for the shared jobs of a role.
        """
        if role := role_of_team(user):
            if error := validate_role(role):
                raise ApiError(400, f"the role {role!r:.80} {error}")
        elif user != MASTERS_ROOT:
            _check_name(user)
        if body.login.isdecimal() or body.login == "root" or not body.login.isprintable():
            raise ApiError(400, f"login: must be the name of a login account, not {body.login!r}")
        await call.commit(MapAccount(user, body.login))

    @route("DELETE", "/v1/identities/{kind}/{name}", Verb.ADMIN)
    async def revoke_identity(
        self, call: Call, kind: str, name: str, *, forget: bool = False
    ) -> None:
        """Revoke the certificates of a machine or a user. Their work keeps running.

        Args:
            kind: master, agent or user.
            name: Its id or name.
            forget: For a master that is gone but not distrusted: keep the tokens that it created.
        """
        if kind not in set(IdentityKind):
            raise ApiError(400, f"kind: {kind!r} is not one of {', '.join(IdentityKind)}")
        if kind == IdentityKind.MASTER and list(self.leader_check.directory.masters) == [name]:
            raise ApiError(
                409,
                f"{name} is the only voting master, so no other one could take over; "
                "first add two masters with `trimast join`",
            )
        if not forget:
            await call.commit(RevokeIdentity(IdentityKind(kind), name))
        elif kind == IdentityKind.MASTER:
            await call.commit(forget_master(call.registry, name))
        else:
            raise ApiError(400, "forget: is only for masters; omit it")

    @route("POST", "/v1/authority/rotate", Verb.ADMIN)
    async def begin_rotation(self, call: Call, body: NextAuthority) -> None:
        """Trust a new certificate authority in addition to the current one."""
        authority = await create_next_authority(self.access, call.registry.access, body)
        await call.commit(RotateAuthority(authority))

    @route("POST", "/v1/authority/switch", Verb.ADMIN)
    async def switch_authority(self, call: Call) -> None:
        """Sign with the new certificate authority, as the second step of a rotation."""
        _require_no_lockout(call.registry.access)
        await call.commit(SwitchAuthority())

    @route("POST", "/v1/authority/finish", Verb.ADMIN)
    async def finish_rotation(self, call: Call) -> None:
        """Stop trusting the old certificate authority, as the last step of a rotation."""
        _require_no_lockout(call.registry.access)
        await call.commit(FinishRotation())


def _require_no_lockout(access: AccessState) -> None:
    # A step by hand would not wait for the machines, and those left behind would trust the thief.
    if access.is_locking_out:
        raise ApiError(409, LOCKOUT_IN_PROGRESS.detail)


def require_signer(master: MasterAccess, access: AccessState) -> Signer:
    """Return the signer of this master, or raise ApiError."""
    if master.signer is None or not access.has_authority:
        raise ApiError(409, "this master has no key for the authority of the cluster")
    return master.signer


async def create_next_authority(
    master: MasterAccess, access: AccessState, wanted: NextAuthority
) -> AuthorityRecord:
    """Return the authority to rotate to, or raise ApiError."""
    signer = require_signer(master, access)
    from trimast.auth.authority import NoAuthority  # See `master/auth/guard.py`.

    files: tuple[bytes, bytes] | None = None
    if wanted.chain is not None:
        files = (wanted.chain.encode(), wanted.key.encode())
    try:
        return await asyncio.to_thread(
            signer.next_authority, access.authorities[0], files, generate=wanted.generate
        )
    except NoAuthority as error:
        raise ApiError(400, str(error)) from None


def _describe_identity(
    access: AccessState, identity: IdentityRecord, clock: ClockReading
) -> KnownName:
    expires_at_ms = None
    if all(key in access.login_expiries for key in identity.keys):
        expires_at_ms = clock.to_wall(max(access.login_expiries[key] for key in identity.keys))
    template_id = ""
    if origin := access.origins.get((identity.kind, identity.name)):
        template_id = origin.template.hex()[:TOKEN_ID_CHARS]
    return KnownName(
        kind=identity.kind,
        name=identity.name,
        keys=len(identity.keys),
        addresses=identity.addresses,
        expires_at_ms=expires_at_ms,
        template=template_id,
    )


def _describe_token(token: TokenRecord, clock: ClockReading) -> KnownToken:
    return KnownToken(
        digest=token.digest.hex(),
        author=token.author,
        kind=token.kind,
        name=token.name,
        uses=token.uses,
        expires_at_ms=clock.to_wall(token.ends_at_ms),
        login_ms=token.login_ms,
        is_template=token.template is not None,
    )


def _check_name(name: str) -> None:
    if not is_name(name):
        raise ApiError(400, f"{name!r} is not a valid name: use letters, digits, '.', '_' and '-'")


def _parse_digest(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise ApiError(400, "digest: is not hexadecimal") from None


def _name_for_caller(call: Call, possession: Possession) -> Possession:
    if possession.kind not in _JOB_KINDS:
        return possession
    return Possession(possession.owner, possession.kind, show_name(call.registry, possession.name))
