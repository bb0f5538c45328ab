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
