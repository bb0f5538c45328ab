"""The code of a failed start, which travels from the launcher to the record of the attempt."""

from enum import StrEnum


class StartError(StrEnum):
    """Why the process of a task could not start, as far as clients act on it.

    The records of attempts store the position of a member in three bits, so append new members.
    """

    OTHER = "other"
    BUILD = "build"
    OUTPUT_FILE = "output_file"
    PROGRAM_MISSING = "program_missing"
    CHECKPOINT_LOST = "checkpoint_lost"
    MACHINE = "machine"
    """The agent lacks something else, such as the account. The leader stores this as `OTHER`."""

    @property
    def may_depend_on_machine(self) -> bool:
        """Whether another agent may be able to start the same task."""
        return self in (StartError.MACHINE, StartError.OUTPUT_FILE, StartError.PROGRAM_MISSING)
