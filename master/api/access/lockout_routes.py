"""The routes behind `trimast lockout`. All progress is in the registry, so any leader continues.

Modules that need `cryptography` are imported late; see `master/auth/guard.py`.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Generator, Iterable
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.auth.recovery_key import is_recipient
from trimast.master.api.access.access_routes import (
    NextAuthority,
    create_next_authority,
    require_signer,
)
from trimast.master.api.errors import ApiError
from trimast.master.api.pages import Listing
from trimast.master.api.router import Body, Call, Count, route
from trimast.master.auth.guard import MasterAccess
from trimast.master.registry.access.auth import FinishRotation, SwitchAuthority
from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.cluster.autopilot import is_on_roster
from trimast.master.registry.cluster.lockout import (
    EXPOSURES,
    BeginLockout,
    FinishLockout,
    ResealSecret,
    ResealVariables,
    Suspects,
)
from trimast.master.registry.records import AgentState
from trimast.master.registry.state import RegistryState
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.views.access.suspect_work import (
    SuspectWork,
    Work,
    describe_work,
    is_suspect,
    key_of_work,
)
from trimast.model.access import AuthorityRecord, IdentityRecord, Verb
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId
from trimast.process.event_loop import run_in_slices
from trimast.process.fair_threads import FairThreads

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey

    from trimast.master.auth.lockout import RotationProbe

PROBES_MAX: Final = 16
"""The number of concurrent handshakes, which bounds the work of one event loop iteration."""
PROBING_MAX_S: Final = 20.0


class Theft(Body, frozen=True):
    """What was stolen, and the keys that replace those of the caller.

    Attributes:
        stolen: The ids of the stolen masters and agents; empty for a laptop or a backup.
        since_ms: The earliest time of the theft, by the leader's wall clock.
        kept: The ids of machines to keep, although they have joined since, or share a host with a
            stolen one.
        authority: The next certificate authority.
        recipient: The public half of the next recovery key.
        login_key: The SHA-256 of the caller's next public key, in base64. A master needs none.
    """

    stolen: tuple[str, ...]
    since_ms: Count
    kept: tuple[str, ...]
    authority: NextAuthority
    recipient: str
    login_key: bytes


class LockoutPlan(Struct, frozen=True):
    """What a lockout would do to the machines.

    Attributes:
        kept_masters: The masters that get the new keys.
        removed_masters: The voting masters that must be removed first.
        revoked: The kind and id of each machine that loses its identity.
        masters_without_agent: The stolen masters at whose address no agent is known.
    """

    kept_masters: list[str]
    removed_masters: list[str]
    revoked: list[str]
    masters_without_agent: list[str]


class LockoutProgress(Struct, frozen=True):
    """The result of an attempt to take the next step of a lockout.

    Attributes:
        has_advanced: Whether a step was taken.
        is_finished: Whether no step is left.
        lagging_masters, lagging_agents: The machines that have not confirmed the previous step.
        remedies: What a finished lockout has done.
        advice: What people must still do then.
    """

    has_advanced: bool
    is_finished: bool
    lagging_masters: list[str]
    lagging_agents: list[str]
    remedies: list[str]
    advice: list[str]


class LockoutRoutes:
    """The routes that plan, begin and advance a lockout."""

    def __init__(self, access: MasterAccess, leader_check: LeaderCheck) -> None:
        self._access = access
        self._leader_check = leader_check
        self._disk = FairThreads("lockout")
        self._probe: RotationProbe | None = None

    @route("POST", "/v1/lockout/plan", Verb.ADMIN, is_read=True, has_secret=True)
    async def plan_lockout(self, call: Call, body: Theft) -> LockoutPlan:
        """Check that a lockout is possible, and show which machines it would revoke."""
        plan, _ = await self._prepare(call, body)
        return plan

    @route("POST", "/v1/lockout", Verb.ADMIN, has_secret=True)
    async def begin_lockout(self, call: Call, body: Theft) -> None:
        """End all logins, sessions, tokens and passwords, and replace the keys of the cluster.

        This closes the caller's connection too. Get a certificate for `login_key` by a renewal.
        """
        plan, command = await self._prepare(call, body)
        if plan.removed_masters:
            raise ApiError(409, f"first remove the masters {', '.join(plan.removed_masters)}")
        await call.commit(command)

    async def _prepare(self, call: Call, theft: Theft) -> tuple[LockoutPlan, BeginLockout]:
        from trimast.master.auth.lockout import create_lockout

        access = call.leader.state.registry.access
        seal = require_signer(self._access, access).seal
        if not is_recipient(theft.recipient):
            raise ApiError(400, "recipient: is not the public half of a recovery key")
        suspects = await run_in_slices(find_suspects(call.registry, theft))
        plan = await run_in_slices(plan_revocations(call.registry, suspects, self._voters()))
        login = _next_login(access, theft, plan)
        authority = await create_next_authority(self._access, access, theft.authority)
        _check_new_key(access, authority)
        keys = [await self._fetch_key(access, name) for name in plan.kept_masters]
        passwords = self._access.policy.find_passwords()
        lockout, authority = create_lockout(access, seal, authority, keys, passwords)
        command = BeginLockout(
            replaces=access.authorities[0],
            authority=authority,
            lockout=replace(lockout, since_ms=theft.since_ms),
            suspects=suspects,
            login=login,
            recipient=theft.recipient,
        )
        return plan, command

    def _voters(self) -> dict[str, str]:
        """Return the HTTP address of each voting master."""
        masters = self._leader_check.directory.masters
        return {name: address.http for name, address in masters.items()}

    async def _fetch_key(self, access: AccessState, name: str) -> EllipticCurvePublicKey:
        from trimast.master.auth.lockout import fetch_public_key

        identity = self._access.identity
        if identity is not None and name == identity.identity.name:
            return identity.private_key.public_key()
        address = self._voters().get(name, "")
        master = access.identities.get((IdentityKind.MASTER, name))
        if master is None:
            raise ApiError(409, f"master {name} has just joined: repeat the lockout")
        key = await fetch_public_key(address, master.keys[0], access.authorities[0])
        if key is None:
            raise ApiError(
                409,
                f"master {name} does not respond at {address}, so it cannot get the new keys: "
                "start it, or name it as stolen",
            )
        return key

    @route("POST", "/v1/lockout/advance", Verb.ADMIN, is_repeatable=True)
    async def advance_lockout(self, call: Call, *, skip_agents: bool = False) -> LockoutProgress:
        """Take the next step of a lockout, if the machines have followed the previous one.

        Args:
            skip_agents: Wait only for the masters. Unreachable agents are never waited for.
        """
        access = call.leader.state.registry.access
        if access.lockout is None or (access.lockout.is_finished and len(access.authorities) > 1):
            raise ApiError(409, "no lockout has begun: run `trimast lockout` without --resume")
        masters = await self._find_lagging_masters(access)
        agents, absent_agents = await self._find_lagging_agents(call.registry, access)
        is_current = call.registry.access.authorities == access.authorities
        can_advance = is_current and not masters and (skip_agents or not agents)
        if can_advance and access.is_locking_out:
            await self._take_step(call, access)
        return LockoutProgress(
            has_advanced=can_advance and access.is_locking_out,
            is_finished=can_advance and not call.registry.access.is_locking_out,
            lagging_masters=masters,
            lagging_agents=agents + absent_agents,
            remedies=[f"{row.remedy}: {row.name}" for row in EXPOSURES if row.remedy],
            advice=[row.advice for row in EXPOSURES if row.advice],
        )

    @route("GET", "/v1/lockout/work", Verb.ADMIN)
    async def list_suspect_work(self, call: Call) -> Listing[SuspectWork]:
        """List the work that the thief of the latest lockout may have created or changed."""
        registry = call.registry
        lockout = registry.access.lockout
        if lockout is None:
            raise ApiError(404, "this cluster has had no lockout")
        candidates: list[Work] = [
            *registry.jobs.records.values(),
            *registry.frameworks.values(),
            *registry.pools.values(),
        ]
        return Listing(
            candidates,
            key=key_of_work,
            row=describe_work,
            matches=lambda work: is_suspect(work, lockout.since_ms),
        )

    async def _find_lagging_masters(self, access: AccessState) -> list[str]:
        probe = await self._load_probe(access)
        voters = self._voters()

        async def is_lagging(name: str) -> bool:
            # Behind NAT, a master may not reach its own advertised address.
            if name == self._leader_check.directory.own_id:
                assert self._access.identity is not None
                return self._access.identity.authorities_pem != access.authorities_pem
            identity = access.identities.get((IdentityKind.MASTER, name))
            if identity is None:
                return False
            return not await probe.has_followed(voters[name], identity.keys[0])

        return await filter_in_batches(voters, is_lagging)

    async def _find_lagging_agents(
        self, registry: RegistryState, access: AccessState
    ) -> tuple[list[str], list[str]]:
        """Return the active agents that have not followed yet, and the absent agents with a key."""
        probe = await self._load_probe(access)
        now_s = asyncio.get_running_loop().time
        end_s = now_s() + PROBING_MAX_S
        absent: list[str] = []

        async def is_lagging(name: str) -> bool:
            agent = registry.agents.get(AgentId(name))
            identity = access.identities.get((IdentityKind.AGENT, name))
            if identity is None or probe.has_confirmed(identity.keys[0]):
                return False
            if agent is None:
                return False  # It was removed meanwhile.
            if agent.state is not AgentState.ACTIVE:
                absent.append(name)
                return False
            if now_s() >= end_s:
                return True
            return not await probe.has_followed(agent.info.http_address, identity.keys[0])

        lagging = await filter_in_batches(registry.agents, is_lagging)
        return lagging, absent

    async def _load_probe(self, access: AccessState) -> RotationProbe:
        from trimast.master.auth.lockout import RotationProbe

        if self._probe is None or self._probe.authorities != access.authorities:
            seal = require_signer(self._access, access).seal
            identity = self._access.identity
            assert identity is not None
            try:
                self._probe = await self._disk.run(RotationProbe, identity, seal, access)
            except OSError as error:
                raise ApiError(409, f"cannot write to {identity.directory}: {error}") from None
        return self._probe

    async def _take_step(self, call: Call, access: AccessState) -> None:
        if access.has_retired_authority:
            await call.commit(FinishRotation())
        elif len(access.authorities) > 1:
            await call.commit(SwitchAuthority())
        else:
            await self._reseal_secrets(call)
            await call.commit(FinishLockout(access.authorities[0]))

    async def _reseal_secrets(self, call: Call) -> None:
        from trimast.master.auth.lockout import reseal

        signer = require_signer(self._access, call.registry.access)
        for secret in list(call.registry.secrets.values()):
            if sealed := reseal(secret.sealed, signer.seal):
                await call.commit(ResealSecret(secret.key, secret.sealed, sealed), is_last=False)
            await asyncio.sleep(0)
        for variables in list(call.registry.jobs.variables.sets.values()):
            if sealed := reseal(variables.sealed, signer.seal):
                await call.commit(ResealVariables(variables.digest, sealed), is_last=False)
            await asyncio.sleep(0)


async def filter_in_batches(
    names: Iterable[str], matches: Callable[[str], Awaitable[bool]]
) -> list[str]:
    """Return the matching names in order. One loop iteration checks at most `PROBES_MAX`."""
    pending = list(names)
    found: list[str] = []

    async def check_pending() -> None:
        while pending:
            name = pending.pop()
            if await matches(name):
                found.append(name)
            await asyncio.sleep(0)

    await asyncio.gather(*(check_pending() for _ in range(PROBES_MAX)))
    return sorted(found)


def plan_revocations(
    registry: RegistryState, suspects: Suspects, voters: dict[str, str]
) -> Generator[None, None, LockoutPlan]:
    """Return the plan in small steps, given the address of each voter. Raises ApiError."""
    kept: list[str] = []
    revoked: list[str] = []
    spares: list[str] = []
    for identity in list(registry.access.identities.values()):
        yield
        name = identity.name
        if identity.kind is IdentityKind.AGENT and suspects.includes(identity):
            revoked.append(f"{identity.kind} {name}")
        if identity.kind is not IdentityKind.MASTER:
            continue
        if name not in voters and is_on_roster(registry, name):
            spares.append(name)
        # A spare may be absent or belong to the thief, and is cheap to replace.
        if name not in voters or name in suspects.stolen:
            revoked.append(f"{identity.kind} {name}")
        elif suspects.includes(identity):
            raise ApiError(
                409,
                f"master {name} at {voters[name]} has joined since the theft: pass --keep "
                f"{name} if it is yours, and otherwise name it as stolen",
            )
        else:
            kept.append(name)
    if not kept:
        raise ApiError(
            409, "no master would remain: first join two new masters, and pass --keep for them"
        )
    removed = sorted(voters.keys() - kept)
    if removed:  # The spares go first, or the autopilot would give them the vacant votes.
        removed = [*spares, *removed]
    masters_without_agent = yield from _find_masters_without_agent(registry, suspects)
    return LockoutPlan(kept, removed, revoked, masters_without_agent)


def _find_masters_without_agent(
    registry: RegistryState, suspects: Suspects
) -> Generator[None, None, list[str]]:
    access = registry.access
    agent_hosts: set[str] = set()
    for agent in list(registry.agents.values()):
        agent_hosts.add(agent.info.hostname)
        yield
    hosts: dict[str, str | None] = {}
    for name in suspects.stolen:
        if master := access.identities.get((IdentityKind.MASTER, name)):
            hosts[name] = master.host
        elif name in access.retired_masters:
            hosts[name] = access.retired_hosts.get(name)
        yield
    return [name for name, host in hosts.items() if host not in agent_hosts]


def find_suspects(registry: RegistryState, theft: Theft) -> Generator[None, None, Suspects]:
    """Return the suspects in small steps, with all processes on stolen hosts. Raises ApiError."""
    access = registry.access
    for name in (*theft.stolen, *theft.kept):
        if not _is_known_machine(registry, name):
            raise ApiError(400, f"there is no master or agent {name}: see trimast access")
        if name in theft.stolen and name in theft.kept:
            raise ApiError(400, f"{name} cannot be both stolen and kept")
    # The cluster clock pauses during an outage, which can only make more machines suspect.
    since_ms = theft.since_ms - registry.clock.skew_ms
    hosts_of = yield from _collect_hosts(registry, since_ms)
    stolen_hosts = {host for name in theft.stolen for host in hosts_of.get(name, ())}
    retired_hosts = {access.retired_hosts.get(name) for name in theft.stolen}
    stolen = set(theft.stolen)
    for name, hosts in hosts_of.items():
        # A master at the address of a retired one is its replacement, so only agents count there.
        is_agent = (IdentityKind.MASTER, name) not in access.identities
        if hosts & stolen_hosts or (is_agent and hosts & retired_hosts):
            stolen.add(name)
        yield
    stolen.difference_update(theft.kept)
    return Suspects(tuple(sorted(stolen)), since_ms, theft.kept)


def _is_known_machine(registry: RegistryState, name: str) -> bool:
    access = registry.access
    if name in registry.agents or name in registry.removed_agents or name in access.retired_masters:
        return True
    kinds = (IdentityKind.MASTER, IdentityKind.AGENT)
    return any((kind, name) in access.identities for kind in kinds)


def _collect_hosts(
    registry: RegistryState, since_ms: int
) -> Generator[None, None, dict[str, set[str]]]:
    """Return the hosts at which each master and agent has been since a cluster time."""
    hosts_of = defaultdict[str, set[str]](set)
    for agent in list(registry.agents.values()):
        hosts_of[agent.agent_id].add(agent.info.hostname)
        yield
    for identity in list(registry.access.identities.values()):
        hosts = hosts_of[identity.name]
        if identity.kind is IdentityKind.MASTER:
            hosts.add(identity.host)
        elif identity.trusted is not None and identity.trusted.hostname:
            hosts.add(identity.trusted.hostname)  # A forgotten agent has no record.
        # The thief may have moved an agent away from the stolen host.
        hosts.update(host for host, left_ms in identity.former_hosts if left_ms >= since_ms)
        yield
    return hosts_of


def _next_login(access: AccessState, theft: Theft, plan: LockoutPlan) -> IdentityRecord | None:
    """Return the only login that remains, or None if the caller is a master. Raises ApiError."""
    caller = current_principal()
    if caller.kind is IdentityKind.MASTER:
        if caller.name not in plan.kept_masters:
            raise ApiError(409, f"{caller.by} would be revoked: run this on another machine")
        return None
    if len(theft.login_key) != 32 or theft.login_key in access.names_of_keys:
        raise ApiError(400, "login_key: must be the SHA-256 of a new public key")
    return IdentityRecord(IdentityKind.USER, caller.name, (theft.login_key,))


def _check_new_key(access: AccessState, authority: AuthorityRecord) -> None:
    from trimast.auth.identification import key_in

    exposed = list(access.authorities)
    if access.lockout is not None:
        exposed.append(access.lockout.stolen_authority)
    if key_in(authority.certificate_pem) in {key_in(old.certificate_pem) for old in exposed}:
        raise ApiError(
            400,
            "the masters have had the key of this CA, so the thief may have it: pass a CA with a "
            "new key, or continue an interrupted lockout with --resume",
        )
