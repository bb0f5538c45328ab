"""An agent writes a manifest only into the existing directory of its job."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from trimast.agent.core.effects import StoreManifest
from trimast.agent.results.manifests import ManifestWriter
from trimast.model.agent_link import LinkId, ManifestWritten, WriteManifest

PREFIX = "ann/job.7.0000000000008"


async def write(store: Path, *listed: str) -> bool:
    order = WriteManifest(f"file://{store}", False, PREFIX, 9, b"data")
    response = asyncio.Future[ManifestWritten]()
    writer = ManifestWriter(listed)
    writer.start(StoreManifest(LinkId(1), order), "", response.set_result)
    await response
    await writer.close()
    return not response.result().has_failed


def is_written(store: Path, *listed: str) -> bool:
    return asyncio.run(write(store, *listed))


def test_several_agents_may_write_the_same_manifest(tmp_path: Path) -> None:
    (tmp_path / PREFIX).mkdir(parents=True)
    with ThreadPoolExecutor() as agents:
        assert all(agents.map(is_written, [tmp_path, tmp_path]))
    [path] = (tmp_path / PREFIX / "manifests").iterdir()
    assert (path.name, path.read_bytes()) == ("9.json.gz", b"data")


@pytest.mark.parametrize("existing", ["", "ann"])
def test_nothing_is_created_where_the_job_is_not(tmp_path: Path, existing: str) -> None:
    (tmp_path / existing).mkdir(exist_ok=True)
    assert not is_written(tmp_path)
    assert not os.listdir(tmp_path / existing)


@pytest.mark.parametrize("link", [PREFIX, f"{PREFIX}/manifests"])
def test_no_link_is_followed(tmp_path: Path, link: str) -> None:
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / link).parent.mkdir(parents=True)
    (tmp_path / link).symlink_to(tmp_path / "elsewhere")
    assert not is_written(tmp_path)
    assert not os.listdir(tmp_path / "elsewhere")


def test_an_agent_keeps_to_its_listed_stores(tmp_path: Path) -> None:
    (tmp_path / PREFIX).mkdir(parents=True)
    assert not is_written(tmp_path, "s3://bucket")
