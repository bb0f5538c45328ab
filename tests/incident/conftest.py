"""One site for all incidents. An incident that fails leaves a new one to the next."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.incident.machines import Network
from tests.incident.site import Site


class Sites:
    """Keeps at most one site running."""

    def __init__(self, directories: pytest.TempPathFactory, installation: Path) -> None:
        self._directories = directories
        self._installation = installation
        self._network: Network | None = None
        self._site: Site | None = None

    def create(self, *, clock_ahead_s: int = 0) -> Site:
        """Return a new site, whose Prometheus is configured but not started."""
        self.close()
        self._network = Network(self._directories.mktemp("site"), self._installation)
        self._site = Site(self._network, clock_ahead_s=clock_ahead_s)
        return self._site

    def get_healthy(self) -> Site:
        site = self._site
        if site is None or not site.is_settled:
            site = self.create()
            site.alerts.start()
            site.settle()
        site.is_settled = False
        return site

    def close(self) -> None:
        network, self._network, self._site = self._network, None, None
        if network is not None:
            try:
                for machine in network.machines:
                    machine.save_logs()
            finally:
                network.close()


@pytest.fixture(scope="package")
def sites(tmp_path_factory: pytest.TempPathFactory, installed_wheel: Path) -> Iterator[Sites]:
    sites = Sites(tmp_path_factory, installed_wheel)
    yield sites
    sites.close()


@pytest.fixture
def site(sites: Sites) -> Site:
    return sites.get_healthy()
