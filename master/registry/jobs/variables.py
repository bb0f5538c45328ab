"""The encrypted variables of jobs. A set is stored once, for as long as a listed job has it."""

from collections import Counter

from msgspec import Struct, field

from trimast.master.registry.collections import add
from trimast.model.value import Value


class VariableSet(Value):
    """The variables that one or more jobs of a user inherit.

    Attributes:
        digest: A keyed hash of the user and the variables, from which nobody can guess a value.
        user: Who has submitted them. They count toward that user's limit on the bytes of jobs.
        sealed: Their mapping as JSON, encrypted like a secret.
    """

    digest: bytes
    user: str
    sealed: bytes


class VariableTable(Struct):
    """The sets by their digests.

    Attributes:
        uses: The number of listed jobs with each set.
        bytes_of: The size of the sets of each user.
    """

    sets: dict[bytes, VariableSet] = field(default_factory=dict)
    uses: Counter[bytes] = field(default_factory=Counter)
    bytes_of: Counter[str] = field(default_factory=Counter)

    def put(self, variables: VariableSet) -> None:
        """Store the set of a job, unless it is stored already."""
        if variables.digest not in self.sets:
            self.sets[variables.digest] = variables
            add(self.bytes_of, variables.user, len(variables.sealed))

    def count_use(self, digest: bytes, by: int) -> None:
        """Count a job as added (1) or removed (-1), and delete a set that has lost its last job."""
        if not digest:
            return
        add(self.uses, digest, by)
        if digest not in self.uses and (unused := self.sets.pop(digest, None)):
            add(self.bytes_of, unused.user, -len(unused.sealed))
