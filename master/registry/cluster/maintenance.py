"""Commands for the Mesos maintenance schedule.

Separate commands take agents out of service; see `agents.py`.
"""

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import MachineId, MachineRecord
from trimast.master.registry.state import RegistryState
from trimast.model.refusal import RefusalReason


class ScheduleMaintenance(Command):
    """Replaces the maintenance schedule.

    Attributes:
        machines: The machines, without duplicates. Machines that are down stay down.
    """

    machines: tuple[MachineRecord, ...]

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        error = self.validate(state)
        if error is not None:
            return refused(RefusalReason.INVALID, error)
        down = {record.machine for record in state.machines.values() if record.is_down}
        for machine in list(state.machines):
            del state.machines[machine]
        for planned in self.machines:
            is_down = planned.machine in down
            state.machines[planned.machine] = replace(planned, is_down=is_down)
        return APPLIED

    def validate(self, state: RegistryState) -> str | None:
        planned = {record.machine for record in self.machines}
        for record in state.machines.values():
            if record.is_down and record.machine not in planned:
                reason = "is deactivated and cannot be removed from the schedule"
                return f"Machine '{record.machine}' {reason}"
        return None

    def __str__(self) -> str:
        return f"plan maintenance of {len(self.machines)} machines"


class SetMachineMode(Command):
    """Atomically starts or stops the maintenance of several machines.

    Attributes:
        is_down: False removes the machines from the schedule.
    """

    machines: tuple[MachineId, ...]
    is_down: bool

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        error = self.validate(state)
        if error is not None:
            return refused(RefusalReason.INVALID, error)
        for machine in self.machines:
            if self.is_down:
                state.machines[machine] = replace(state.machines[machine], is_down=True)
            else:
                del state.machines[machine]
        return APPLIED

    def validate(self, state: RegistryState) -> str | None:
        if self.is_down:
            reason = "is not in DRAINING mode and cannot be brought down"
        else:
            reason = "is not in DOWN mode and cannot be brought up"
        for machine in self.machines:
            planned = state.machines.get(machine)
            if planned is None:
                return f"Machine '{machine}' is not part of a maintenance schedule"
            if planned.is_down == self.is_down:
                return f"Machine '{machine}' {reason}"
        return None

    def __str__(self) -> str:
        names = ", ".join(machine.hostname or machine.ip for machine in self.machines)
        if self.is_down:
            return f"begin maintenance of {names}"
        return f"end maintenance of {names}"
