"""`trimast jobs` fills one screen of a terminal, and gives scripts all jobs."""

from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.clients.command import call_main
from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli import output
from trimast.cli.job import listing
from trimast.model.status import CLUSTER_STATUS_PATH
from trimast.net.client import api_client
from trimast.net.client.api_client import ApiClient

NAMES = [f"job-{number}" for number in range(12)]
SCREEN = {"LINES": "11", "COLUMNS": "80"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedCluster]:
    """Only the last job runs."""
    with closing(ServedCluster(tmp_path_factory.mktemp("listing"))) as served:
        for name in NAMES[:-1]:
            served.core.submit(name=name, cpus=100)
        served.core.submit(name=NAMES[-1])
        yield served


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    system = SimpleNamespace(stdout=SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(listing, "sys", system)
    monkeypatch.setattr(output, "sys", system)
    get = ApiClient.get

    def get_with_status(api: ApiClient, path: str, /, **query: Any) -> Any:
        if path == CLUSTER_STATUS_PATH:  # `ServedCluster` lacks this route.
            return {"jobs": {"running": 1, "waiting": 20_000}}
        return get(api, path, **query)

    monkeypatch.setattr(ApiClient, "get", get_with_status)


def list_jobs(cluster: ServedCluster, *options: str) -> list[str]:
    result = call_main(["jobs", "--master", cluster.address, *options], SCREEN)
    assert result.code == 0, result
    return result.out.splitlines()


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize(
    ("options", "shown"),
    [([], [NAMES[-1], *NAMES[:5]]), (["--state=waiting"], NAMES[:6]), (["--completed"], NAMES[6:])],
)
def test_a_terminal_gets_one_screen_with_totals(
    cluster: ServedCluster, options: list[str], shown: list[str]
) -> None:
    _header, *rows, totals, hint = list_jobs(cluster, *options)
    assert [row.split()[0] for row in rows] == shown
    assert totals.endswith("6 jobs. The cluster has 1 running and 20,000 waiting.")
    assert "--all" in hint


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("option", ["--all", "--json"])
def test_a_terminal_can_get_all_jobs(cluster: ServedCluster, option: str) -> None:
    assert sum("job-" in line for line in list_jobs(cluster, option)) == len(NAMES)


def test_a_pipe_gets_all_jobs(cluster: ServedCluster) -> None:
    assert [line.split()[0] for line in list_jobs(cluster)[1:]] == NAMES


def test_long_listings_have_the_same_json(
    cluster: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    short = list_jobs(cluster, "--json")
    monkeypatch.setattr(output, "_MANY_ROWS", 0)
    monkeypatch.setattr(api_client, "LARGE_JSON_BYTES", 0)
    assert list_jobs(cluster, "--json") == short


def test_jobs_are_listed_with_their_resources(cluster: ServedCluster) -> None:
    assert " cpus:100" in list_jobs(cluster)[1]
