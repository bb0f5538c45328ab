"""Reads the addresses of services from this master's copy of the registry."""

import asyncio
from functools import cached_property
from hashlib import sha256
from typing import Final, NamedTuple

from trimast.master.catch_up import AppliedLog, has_caught_up
from trimast.master.registry.services.addresses import InstanceAddress, address_of, numbers_of
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.process.event_loop import Slice, rest
from trimast.process.shared_calls import SharedCalls

CACHE_PER_INSTANCE_S: Final = 0.000_05
"""How long cached addresses are reused after a change, per instance of the service.

This is several times the cost of reading them, and half a second for the largest services.
"""
CACHE_ENTRIES_MAX: Final = 1_000


class StaleRegistry(Exception):
    """This master has restarted, and does not have all log entries yet."""

    def __init__(self) -> None:
        super().__init__("this master was restarted, and has not caught up with the leader yet")


class ServiceAddresses(tuple[InstanceAddress, ...]):
    """The addresses of all instances that can serve requests, ordered by instance number."""

    @cached_property
    def version(self) -> str:
        """A hash of the addresses, which is the same on all masters."""
        text = repr([tuple(address) for address in self])
        return sha256(text.encode()).hexdigest()[:16]

    @cached_property
    def one_per_host(self) -> tuple[InstanceAddress, ...]:
        return tuple({address.host: address for address in self}.values())


class _CacheEntry(NamedTuple):
    """A cached read of a service's addresses.

    Attributes:
        applied_index: The applied index when the read started.
    """

    addresses: ServiceAddresses
    applied_index: int
    until_s: float

    def is_fresh(self, applied_index: int, now_s: float) -> bool:
        is_unchanged = applied_index == self.applied_index
        return is_unchanged or now_s < self.until_s


class AddressReader:
    """A reader that shares one read of a service's addresses among concurrent requests."""

    def __init__(self, registry: RegistryState, log: AppliedLog) -> None:
        self.registry: Final = registry
        self._log = log
        self._is_current = False
        self._reads = SharedCalls[ServiceAddresses](cancels_abandoned=False)
        self._cache: dict[JobName, _CacheEntry] = {}

    def check_current(self) -> None:
        """Raise StaleRegistry if this master has not caught up since its start.

        After a restart, the registry is as old as the last snapshot until the leader sends the
        rest.
        """
        if not self._is_current:
            self._is_current = has_caught_up(self._log)
        if not self._is_current:
            raise StaleRegistry

    async def addresses_of(self, name: JobName) -> ServiceAddresses:
        """Return the addresses of a service, or raise StaleRegistry."""
        self.check_current()
        now_s = asyncio.get_running_loop().time()
        index, _ = self._log.applied_position()
        entry = self._cache.get(name)
        if entry is not None and entry.is_fresh(index, now_s):
            return entry.addresses
        return await self._reads.join(name, lambda: self._read(name, index, now_s))

    async def read_current(self, name: JobName) -> ServiceAddresses:
        """Like `addresses_of`, but wait for a read that includes all entries applied so far."""
        index, _ = self._log.applied_position()
        while True:
            await self.addresses_of(name)
            entry = self._cache.get(name)
            if entry is None:
                continue  # Reads of other services have evicted it.
            if entry.applied_index >= index:
                return entry.addresses
            await asyncio.sleep(entry.until_s - asyncio.get_running_loop().time())

    async def _read(self, name: JobName, applied_index: int, now_s: float) -> ServiceAddresses:
        until_s = now_s + CACHE_PER_INSTANCE_S * self.registry.jobs.number_open(name)
        addresses = await read_addresses(self.registry, name)
        self._cache.pop(name, None)
        self._cache[name] = _CacheEntry(addresses, applied_index, until_s)
        if len(self._cache) > CACHE_ENTRIES_MAX:
            del self._cache[next(iter(self._cache))]
        return addresses


async def read_addresses(registry: RegistryState, name: JobName) -> ServiceAddresses:
    """Read a service's addresses.

    This yields to the event loop, since a service may have 10,000 instances.
    """
    found: list[InstanceAddress] = []
    part = Slice()
    for number in numbers_of(registry, name):
        address = address_of(registry, name, number)
        if address is not None:
            found.append(address)
        if part.is_over:
            await rest()
            part = Slice()
    return ServiceAddresses(found)
