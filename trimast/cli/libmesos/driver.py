"""Sends events to a scheduler driver, as a Mesos master does."""

from dataclasses import dataclass
from typing import Final

import aiohttp
from yarl import URL

from protos.mesos.v1.scheduler.scheduler_pb2 import Event
from trimast.cli.libmesos.framework import ClientGone

EVENT: Final = "mesos.scheduler.Event"


RESPONSE_TIMEOUT_S: Final = 600.0
"""The response timeout, which is long so that a paused driver does not lose its framework."""


@dataclass(frozen=True, slots=True)
class DriverAddress:
    """The `Libprocess-From` header of a driver, such as scheduler-1@10.0.0.1:41234."""

    name: str
    http: str

    @classmethod
    def parse(cls, text: str) -> "DriverAddress":
        """Parse the header. Raises ValueError if it is malformed."""
        name, at, http = text.rpartition("@")
        host, colon, port = http.rpartition(":")
        if not (name and at and host and colon and port.isdigit()):
            raise ValueError(f"Libprocess-From should be like scheduler-1@10.0.0.1:41234: {text!r}")
        return cls(name, http)


class Driver:
    """A scheduler driver that receives events over HTTP.

    Args:
        own: the IP address and port at which the driver reached this process. It accepts events
            only from that address.
    """

    def __init__(
        self, session: aiohttp.ClientSession, address: DriverAddress, own: tuple[str, int]
    ) -> None:
        self._session = session
        self._url = URL(f"http://{address.http}/{address.name}/{EVENT}", encoded=True)
        self._own = own
        self.name = address.name

    async def send_event(self, event: Event) -> None:
        """Send an event to the driver. Raises ClientGone."""
        ip, port = self._own
        for offer in event.offers.offers:
            # The driver sends executor messages to this address, and the proxy forwards them.
            offer.url.address.ip = ip
            offer.url.address.port = port
        try:
            async with self._session.post(
                self._url,
                data=event.SerializeToString(),
                headers={"Libprocess-From": f"master@{ip}:{port}"},
                timeout=aiohttp.ClientTimeout(RESPONSE_TIMEOUT_S),
            ) as response:
                await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise ClientGone(str(error) or "no response") from error
        if response.status == 404:
            raise ClientGone("the driver no longer exists in its process")
