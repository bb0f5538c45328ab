from pathlib import Path

import pytest

from tests.harness.agent.one_agent import AGENT, KEY
from tests.harness.agent.packs import create_reader
from trimast.agent.core.container_ids import container_id
from trimast.agent.packs.files import PathLookup
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY, acting_for

RUNS = "slaves/agent-1/frameworks/f/executors/t/runs"


def locate(found):
    return found.run.sandbox.path, found.below


@pytest.fixture
def places(tmp_path: Path) -> PathLookup:
    boxes = Sandboxes(tmp_path / "slaves")
    boxes.create(AGENT, KEY, 7)
    (tmp_path / RUNS / "8").mkdir()
    return PathLookup(create_reader(boxes), tmp_path)


@pytest.mark.parametrize(
    ("path", "below"),
    [
        (f"WORK/{RUNS}/7", ""),
        (f"WORK/{RUNS}/7/a/b", "a/b"),
        (f"WORK/./{RUNS}//7/", ""),
        (f"WORK/{RUNS}/{container_id(KEY, 7)}/a", "a"),
        (f"WORK/{RUNS}/latest/a", "a"),
        ("/frameworks/f/executors/t/latest", ""),
        ("/frameworks/f/executors/t/runs/latest/a", "a"),
        ("frameworks/f/executors/t/latest/a/../../b", "a/../../b"),
    ],
)
def test_a_sandbox_has_several_paths(
    places: PathLookup, tmp_path: Path, path: str, below: str
) -> None:
    found = places.find(path.replace("WORK", str(tmp_path)))
    assert locate(found) == (tmp_path / RUNS / "7", below)


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/etc/passwd",
        "WORK",
        "WORK/lock",
        "WORK/meta/journal",
        "WORK-2/slaves",
        f"WORK/{RUNS}",
        f"WORK/{RUNS}/8",
        f"WORK/{RUNS}/7x",
        f"WORK/{RUNS}/{container_id(KEY, 8)}",
        f"WORK/{RUNS}/7-00000000",
        f"WORK/{RUNS}/..",
        f"WORK/{RUNS}/9/../7",
        f"WORK/{RUNS}-x/7",
        "WORK/slaves/../meta/frameworks/f/executors/t/runs/7",
        "/frameworks/f/executors/u/latest",
        "/frameworks/../executors/t/latest",
        "/frameworks/f/executors/t/7",
        "/frameworks/f/executors/t/latest\0",
        "/" * 9000,
    ],
)
def test_all_other_paths_are_unknown(places: PathLookup, tmp_path: Path, path: str) -> None:
    assert places.find(path.replace("WORK", str(tmp_path))) is None


def test_all_sandboxes_are_listed_by_their_paths(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path / "slaves")
    runs = [str(boxes.create(AGENT, KEY, fence)) for fence in (9, 7)]
    places = PathLookup(create_reader(boxes), tmp_path)
    latest = "/frameworks/f/executors/t/runs/latest"
    with acting_for(ANYBODY):
        assert places.places() == {runs[0]: runs[0], runs[1]: runs[1], latest: runs[0]}
    assert locate(places.find(latest)) == (Path(runs[0]), "")
