"""A user who submits jobs all the time, while masters come and go."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from tests.harness.cluster.services import again_and_again
from trimast.auth.known_clusters import list_master_addresses
from trimast.cli.connection import TIMEOUT_DEFAULT_S
from trimast.net.client.api_client import ApiClient
from trimast.net.errors import ClusterError


class SteadyWriter:
    """Submits jobs that no agent can run, with the default timeout of the command line.

    Attributes:
        acknowledged: The names of the jobs that were accepted.
        errors: The messages of the submissions that have failed.
    """

    def __init__(self, login: Path) -> None:
        self.api = ApiClient(list_master_addresses(login, "http"), TIMEOUT_DEFAULT_S, login)
        self.acknowledged: list[str] = []
        self.errors: list[str] = []
        self._numbers = count()

    @contextmanager
    def running(self) -> Iterator[None]:
        with self.api, again_and_again(self.write, every_s=0.1):
            yield

    def write(self) -> None:
        name = f"write-{next(self._numbers)}"
        try:
            self.api.write("POST", "/v1/jobs", {"name": name, "command": "true", "cpus": 999})
        except ClusterError as error:
            self.errors.append(str(error))
        else:
            self.acknowledged.append(name)
