"""A client that sends requests to the instances of a service in turn, and repeats none."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import urlopen

from tests.harness.cluster.services import again_and_again
from tests.harness.conditions import eventually


class ServiceClient:
    """Like a load balancer, it keeps the last addresses while no master responds.

    Attributes:
        requests: The number of requests so far.
        failures: The time and the error of each request without the expected response.
    """

    def __init__(self, discovery_url: str, path: str, expected: bytes) -> None:
        self.requests = 0
        self.failures: list[str] = []
        self._discovery_url = discovery_url
        self._path = path
        self._expected = expected
        self._addresses: list[str] = []

    @contextmanager
    def sending(self) -> Iterator[None]:
        with again_and_again(self._discover, every_s=0.5):
            assert eventually(lambda: bool(self._addresses))
            with again_and_again(self._send, every_s=0.05):
                yield

    def _discover(self) -> None:
        with suppress(OSError, HTTPException):
            listing = json.loads(_get(self._discovery_url))
            self._addresses = [row["address"] for row in listing["addresses"]]

    def _send(self) -> None:
        self.requests += 1
        addresses = self._addresses
        if not addresses:
            self._record_failure("the masters list no instance")
            return
        address = addresses[self.requests % len(addresses)]
        try:
            body = _get(f"http://{address}{self._path}")
        except (OSError, HTTPException) as error:
            self._record_failure(f"{address}: {error!r}")
            return
        if body != self._expected:
            self._record_failure(f"{address} has responded with {body!r}")

    def _record_failure(self, problem: str) -> None:
        self.failures.append(f"{time.strftime('%X')} {problem}")


def _get(url: str) -> bytes:
    try:
        with urlopen(url, timeout=5) as response:
            return bytes(response.read())
    except HTTPError as error:
        error.close()
        raise
