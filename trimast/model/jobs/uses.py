"""The services that a job uses, and the variables that lead its tasks to them.

See docs/decisions/0220-a-forwarder-for-used-services.md.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from trimast.model.value import Value

SERVICES_MAX: Final = 32
"""The most services that one job may use."""
_REFERENCE: Final = re.compile(r"\$\{(\w+)\}")


class ServiceUse(Value, order=True):
    """A service in `uses`. The master that accepts the job binds the name to its present owner.

    Attributes:
        name: The name of the service. Until it is bound, `OWNER/` may precede it.
        owner: The user or team that has owned the service, or "" in a cluster without users.
        index: The log index of the service's submission, which a handover does not change.
    """

    name: str
    owner: str = ""
    index: int = 0

    @property
    def variables(self) -> tuple[str, str]:
        """The names of the variables with the host and with the port."""
        stem = re.sub("[^A-Z0-9]", "_", self.name.rpartition("/")[2].upper())
        if stem[:1].isdigit():
            stem = f"_{stem}"
        return f"{stem}_HOST", f"{stem}_PORT"


def parse_uses(names: Iterable[str]) -> tuple[ServiceUse, ...]:
    """Parse the field `uses`. Raises ValueError."""
    uses: dict[tuple[str, str], ServiceUse] = {}
    for use in map(ServiceUse, names):
        if not use.name.rpartition("/")[2]:
            raise ValueError("each must be the name of a service (example: db)")
        other = uses.setdefault(use.variables, use)
        if other != use:
            raise ValueError(f"{other.name} and {use.name} would both set {use.variables[0]}")
    return tuple(sorted(uses.values()))


def list_dependent_variables(
    uses: Iterable[ServiceUse], environment: Iterable[tuple[str, str]]
) -> list[str]:
    """Return the names of the variables whose values only the task's agent knows."""
    own = [name for use in uses for name in use.variables]
    if not own:
        return []
    references = ((name, _REFERENCE.findall(value)) for name, value in environment)
    return own + [name for name, referenced in references if set(referenced).intersection(own)]


def add_addresses(
    environment: Iterable[tuple[str, str]], addresses: Mapping[ServiceUse, tuple[str, int]]
) -> tuple[tuple[str, str], ...]:
    """Return variables with the addresses of services, also where they have `${NAME_HOST}`."""
    added: dict[str, str] = {}
    for use, (host, port) in addresses.items():
        added.update(zip(use.variables, (host, str(port)), strict=True))
    expanded = {
        name: _REFERENCE.sub(lambda found: added.get(found[1], found[0]), value)
        for name, value in environment
    }
    return tuple((expanded | added).items())
