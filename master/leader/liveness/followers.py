"""The agents that follow the addresses of each service, and what they have yet to be sent."""

from collections.abc import Iterable

from msgspec import Struct, field

from trimast.master.registry.collections import add_key, drop_key
from trimast.model.agent_link import LinkId
from trimast.model.jobs.uses import ServiceUse


class Scan(Struct):
    """An unfinished read of the addresses of a service, which may have 10,000 instances."""

    use: ServiceUse
    numbers: list[int]
    addresses: list[str] = field(default_factory=list)


class Followers(Struct):
    """The leader's memory of `FollowServices`.

    Attributes:
        links_of, uses_of: The links that follow each service, and the reverse.
        named: The followed services by name.
        addresses: The result of the last scan of each service.
        changed: The services whose jobs have changed since their last scan.
        unswept: The services that the current sweep has yet to scan.
        sweep_ms: When the next sweep is due.
        unsent: The links that lack the `addresses` of a service.
    """

    links_of: dict[ServiceUse, dict[LinkId, None]] = field(default_factory=dict)
    uses_of: dict[LinkId, dict[ServiceUse, None]] = field(default_factory=dict)
    named: dict[str, dict[ServiceUse, None]] = field(default_factory=dict)
    addresses: dict[ServiceUse, tuple[str, ...]] = field(default_factory=dict)
    changed: dict[ServiceUse, None] = field(default_factory=dict)
    unswept: list[ServiceUse] = field(default_factory=list)
    sweep_ms: int = 0
    scan: Scan | None = None
    unsent: dict[ServiceUse, dict[LinkId, None]] = field(default_factory=dict)

    def follow(self, link_id: LinkId, uses: Iterable[ServiceUse]) -> None:
        """Replace the services that a link follows."""
        earlier = self.uses_of.pop(link_id, {})
        for use in uses:
            add_key(self.uses_of, link_id, use)
            add_key(self.links_of, use, link_id)
            add_key(self.named, use.name, use)
            # This repeats the addresses of earlier ones, which the agent may have dropped.
            if use in self.addresses:
                add_key(self.unsent, use, link_id)
            else:
                self.changed[use] = None
        for use in earlier:
            if use not in self.uses_of.get(link_id, ()):
                self._unfollow(link_id, use)

    def _unfollow(self, link_id: LinkId, use: ServiceUse) -> None:
        drop_key(self.links_of, use, link_id)
        drop_key(self.unsent, use, link_id)
        if use not in self.links_of:
            drop_key(self.named, use.name, use)
            self.addresses.pop(use, None)
            self.changed.pop(use, None)
