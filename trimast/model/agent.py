"""An agent: a machine that runs tasks."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from trimast.model.attributes import Attribute
from trimast.model.resources import NOTHING, Resources, milli_text
from trimast.model.value import Value

NOTICED_SHARE: Final = 64
"""Growth by less than a 64th is not worth a warning: a new kernel leaves some more memory."""


class AgentTraits(Value):
    """What decides which work an agent gets.

    Attributes:
        hostname: "" if it is not known yet.
        resources: total for tasks, used or not.
    """

    hostname: str = ""
    resources: Resources = NOTHING
    attributes: tuple[Attribute, ...] = ()

    def completed(self, first: "AgentTraits") -> "AgentTraits":
        """
        Args:
            first: what the agent registers with for the first time. It counts where nobody has said
                anything else.
        """
        if self.hostname:
            return self
        return AgentTraits(
            first.hostname,
            first.resources if self.resources.is_empty else self.resources,
            self.attributes or first.attributes,
        )

    def beyond(self, trusted: "AgentTraits") -> str:
        """What it claims that it is not trusted with, for people; "" for nothing worth a word."""
        return ", ".join(self._beyond(trusted))

    def _beyond(self, trusted: "AgentTraits") -> Iterator[str]:
        if self.hostname != trusted.hostname:
            yield f"hostname {self.hostname}"
        for name, milli in self.resources.scalars:
            known = trusted.resources.scalar_milli(name)
            if milli > known + known // NOTICED_SHARE:
                yield f"{name}:{milli_text(milli)}"
        others = Resources((), self.resources.ranges, self.resources.sets)
        if not trusted.resources.covers(others):
            yield str(others)
        claimed, known_ones = set(self.attributes), set(trusted.attributes)
        for each in sorted(claimed - known_ones, key=str):
            yield str(each)
        for each in sorted(known_ones - claimed, key=str):
            yield f"no {each}"


class AgentInfo(Value):
    """An agent's description of itself, sent when it registers.

    Attributes:
        http_port: serves its metrics and state; 0 if it has none.
        resources: total for tasks, used or not.
        boot_id: of the kernel; it changes when the machine restarts.
    """

    hostname: str
    http_port: int
    resources: Resources
    attributes: tuple[Attribute, ...] = ()
    boot_id: str = ""
    version: str = ""

    @property
    def traits(self) -> AgentTraits:
        return AgentTraits(self.hostname, self.resources, self.attributes)

    def with_traits(self, traits: AgentTraits) -> "AgentInfo":
        return replace(
            self,
            hostname=traits.hostname,
            resources=traits.resources,
            attributes=traits.attributes,
        )

    def within(self, trusted: AgentTraits) -> "AgentInfo":
        """As far as the agent is trusted: at most these resources, and exactly the rest. An agent
        that leaves an attribute out could get work that avoids it."""
        is_same = set(self.attributes) == set(trusted.attributes)
        attributes = self.attributes if is_same else trusted.attributes
        resources = self.resources.common(trusted.resources)
        return self.with_traits(AgentTraits(trusted.hostname, resources, attributes))


class BrokenGpu(Value):
    """A GPU that takes no new task.

    Attributes:
        gpu: its number.
        why: for people.
    """

    gpu: str
    why: str
