"""Answers, events and errors are those of a real Mesos 1.11.0."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.conformance.against_mesos import real_mesos
from tests.conformance.against_mesos.comparing import compare, rows_on_purpose, sums
from tests.conformance.against_mesos.side import Side
from tests.conformance.against_mesos.story import RESOURCES, tell
from tests.integration.conftest import StartCluster


def heard(side: Side, folder: Path) -> Side:
    """With all that it has answered."""
    with closing(side):
        tell(side, folder)
    return side


@pytest.mark.long
@pytest.mark.timeout(600)
def test_trimast_answers_like_a_real_mesos(start_cluster: StartCluster, tmp_path: Path) -> None:
    why_not = real_mesos.why_not()
    if why_not:
        pytest.skip(why_not)
    real_mesos.install()
    folders = [tmp_path / name for name in ("mesos", "trimast")]
    for folder in folders:
        folder.mkdir()
    with real_mesos.running(RESOURCES, tmp_path / "mesos.log") as address:
        mesos = heard(Side(address, address), folders[0])
    settings = f'[agent]\nattributes = "{real_mesos.ATTRIBUTES}"\n'
    cluster = start_cluster(masters=1, agents=1, resources=RESOURCES, settings=settings)
    trimast = heard(Side(cluster.masters[0].http, cluster.agents[0].http), folders[1])
    found, on_purpose = compare(mesos, trimast), rows_on_purpose()
    faults = [each for each in found if not any(row.covers(each) for row in on_purpose)]
    report = "\n".join([*sums(faults), "", *(f"{step}  {text}" for step, text in faults)])
    assert not faults, report
    unused = [row for row in on_purpose if not any(row.covers(each) for each in found)]
    assert unused == [], "there is no such difference any more"
