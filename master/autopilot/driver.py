"""Runs the autopilot on a master, with the settings and the masters in the registry."""

import asyncio
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from trimast.auth.principal import ANYBODY, acting_for
from trimast.master.autopilot.pilot import HANDOVER_MAX_S, STEP_S, Autopilot, Fleet
from trimast.master.autopilot.policy import Change, Goal
from trimast.master.autopilot.reporter import AutopilotReporter
from trimast.master.autopilot.roster import locate_roster
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.access.auth import forget_master
from trimast.master.registry.cluster.autopilot import (
    SIZE_DEFAULT,
    ConfigureAutopilot,
    RecordAutopilotDecision,
)
from trimast.master.registry.command import Command
from trimast.master.registry.state import RegistryState
from trimast.master.replica import Replica
from trimast.master.server.leader_check import await_callback
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.model.autopilot import Action, AutopilotStatus
from trimast.model.identity import IdentityKind, audit_name
from trimast.model.quorum import QuorumNeeds
from trimast.model.refusal import Refused
from trimast.replication.membership import (
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    MembershipChange,
)

DRILL_RECOVERY_MS: Final = 30_000
"""How long after the fault of a drill its master still counts as stopped on purpose."""


class AutopilotDriver:
    """Connects the autopilot to the registry. It is idle in a cluster without certificates.

    Args:
        is_provisioned: Whether masters get their keys from files, with which they may always
            return. Such keys are never revoked automatically.
    """

    def __init__(
        self, replica: Replica, requests: OperatorRequests, *, is_provisioned: bool
    ) -> None:
        self._replica = replica
        self._log = replica.replicated_log
        self._registry = replica.registry_log.state
        self._requests = requests
        self._is_provisioned = is_provisioned
        self._author = audit_name(IdentityKind.MASTER, replica.own_id)
        self._reporter = AutopilotReporter(self._record, self.status)
        self._pilot = Autopilot(self._log, self._reporter.on_outcome)
        self._fleet = Fleet(roster={})
        self._fleet_version: object = None
        self._to_forget: str | None = None
        replica.prometheus.register(self._reporter)

    def status(self) -> AutopilotStatus | None:
        """Return the status, or None on a follower and in a cluster that has no autopilot."""
        if not self._registry.autopilot.size or not self._log.status().leading:
            return None
        self._step()  # The registry may have changed since the last step.
        return self._pilot.status()

    def find_needs(self) -> QuorumNeeds:
        """Return what the quorum needs. This works on followers too, and without certificates."""
        if self._registry.autopilot.size:
            self._step()  # The registry may have changed since the last step.
        return self._pilot.find_needs()

    async def run(self) -> None:
        """Observe the masters, and steer them while this master leads, until cancelled."""
        while self._replica.access.identity is not None:
            with suppress(LeadershipLost):
                await self.initialize()
                self._step()
                if self._to_forget is not None:
                    revocation = forget_master(self._registry, self._to_forget)
                    await self._commit(revocation, by=self._author)
            await asyncio.sleep(STEP_S)

    async def hand_over(self) -> None:
        """Announce the stop of this master, and wait until a spare has its vote, if one can.

        The master must keep working meanwhile, since the swap may need its vote and its files.
        """
        self._log.announce_stop()
        with suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_MAX_S):
                while self._pilot.is_handing_over():  # noqa: ASYNC110 - The log has no event.
                    await asyncio.sleep(STEP_S)

    async def initialize(self) -> None:
        """Store the first settings. Raises LeadershipLost."""
        registry = self._registry
        if registry.autopilot.size or not registry.access.has_authority:
            return
        configuration = self._log.membership().configuration
        # A cluster without an origin predates the autopilot. It was promised that no master is
        # removed, and has no record of the masters that an operator has removed.
        is_new_cluster = bool(configuration.origin)
        removed: list[str] = []
        if not is_new_cluster:
            removed = sorted(registry.access.master_ids - configuration.members.keys())
        founding_size = max((terms.size for terms in registry.access.list_templates()), default=0)
        size = founding_size or choose_size(configuration.members)
        await self._commit(ConfigureAutopilot(is_new_cluster, size, tuple(removed)))

    async def change_manually(self, change: MembershipChange, keep_size: bool) -> ChangeOutcome:
        """Make an operator's change so that the autopilot does not undo it.

        The settings come first, since the change ends this leadership. Raises LeadershipLost.

        Args:
            keep_size: Whether the wanted size stays, whatever the new number of voters is. The
                caller then brings the replacements. Otherwise, spares take the vacant votes.
        """
        for name in change.add:
            if self._log.peer_status(name).is_outdated:
                detail = f"{name} runs an older release than the voters; upgrade it first"
                return ChangeRefused(ChangeRefusalCause.IMPOSSIBLE, detail)
        before = self._registry.autopilot
        if not before.size:
            return await await_callback(partial(self._log.change_members, change))
        voters = self._log.membership().configuration.members.keys()
        count = len((voters - change.remove) | change.add.keys())
        # Other numbers are steps of a replacement.
        is_usual_size = count % 2 == 1 and count >= SIZE_DEFAULT
        is_resized = is_usual_size and count != len(voters) and not keep_size
        settings = ConfigureAutopilot(
            size=count if is_resized else None,
            remove=tuple(sorted(change.remove.difference(before.removed, change.add))),
            admit=tuple(name for name in before.removed if name in change.add),
        )
        # A log that is short of space refuses the settings, but the change may be the remedy.
        refusal = await self._commit(settings)
        if refusal is None:
            voters = self._log.membership().configuration.members.keys()
            spares = self._registry.access.master_ids - voters
            change = replace(change, remove=change.remove - spares)
        if not (keep_size or is_resized):
            change = self._fill_vacancies(change)
        outcome: ChangeOutcome = await await_callback(partial(self._log.change_members, change))
        if isinstance(outcome, ChangeRefused) and outcome.cause is not ChangeRefusalCause.UNKNOWN:
            size = before.size if is_resized else None
            undo = ConfigureAutopilot(size=size, remove=settings.admit, admit=settings.remove)
            with suppress(LeadershipLost):
                await self._commit(undo)
        return outcome

    def _fill_vacancies(self, change: MembershipChange) -> MembershipChange:
        """Return a change that swaps healthy spares in, so that the tolerance never drops."""
        record = self._registry.autopilot
        voters = self._log.membership().configuration.members.keys()
        wanted = len(voters) - 1 + len(voters) % 2  # An even number tolerates no more failures.
        if record.is_on:
            wanted = min(record.size, len(voters))
        remaining = len((voters - change.remove) | change.add.keys())
        if remaining >= wanted or self._registry.access.is_locking_out:
            return change
        roster = self._read_fleet().roster
        spares = [
            name
            for name in self._pilot.rank_spares()
            if name in roster and name not in change.add and name not in change.remove
        ]
        added = {name: roster[name] for name in spares[: wanted - remaining]}
        return replace(change, add={**change.add, **added})

    def _step(self) -> None:
        record = self._registry.autopilot
        goal = Goal(
            size=record.size,
            is_on=record.is_on,
            is_locking_out=self._registry.access.is_locking_out,
            may_forget=not self._is_provisioned,
        )
        decision = self._pilot.step(goal, self._read_fleet(), time.monotonic())
        self._to_forget = None
        if isinstance(decision, Change) and decision.action is Action.FORGET:
            [self._to_forget] = decision.remove
        is_steering = record.size > 0 and self._replica.leadership.leader is not None
        self._reporter.on_decision(decision if is_steering else None, time.monotonic())

    def _record(self, decision: RecordAutopilotDecision) -> None:
        # Only commands with an author appear in the audit log.
        author = "" if decision.is_wait else self._author
        self._replica.leadership.submit(CommandRequested(0, decision, by=author))

    def _read_fleet(self) -> Fleet:
        version = (self._registry.access.version, self._registry.autopilot)
        if version != self._fleet_version:  # Finding the masters visits all identities.
            self._fleet_version = version
            self._fleet = _build_fleet(self._registry)
        changes = self._replica.leader_changes
        if changes.drill is None:
            return self._fleet
        end_ms = changes.drill_at_ms + changes.drill.duration_s * 1000 + DRILL_RECOVERY_MS
        if self._replica.registry_log.clock.read() >= end_ms:
            return self._fleet
        return replace(self._fleet, excused=(changes.drill.master_id,))

    async def _commit(self, command: Command, by: str = "") -> Refused | None:
        leader = self._replica.leadership.leader
        if leader is None:
            raise LeadershipLost
        with acting_for(ANYBODY):
            response = await self._requests.execute(
                leader, lambda number: CommandRequested(number, command, by=by)
            )
        return response.outcome if isinstance(response.outcome, Refused) else None


def choose_size(voters: Collection[str]) -> int:
    """Return the smallest odd size that keeps these voters and tolerates a failure."""
    return max(SIZE_DEFAULT, len(voters) // 2 * 2 + 1)


def _build_fleet(registry: RegistryState) -> Fleet:
    roster = locate_roster(registry)
    return Fleet(roster=roster, retired=registry.access.master_ids - roster.keys())
