"""A store is tested before a job starts, cheaply and with the rights of an upload."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from tests.harness.conditions import until
from trimast.agent.results import store_probe
from trimast.agent.results.directory import DirectoryWriter
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.results.uploader import THREADS_PER_USER
from trimast.model.jobs.results import ResultPlan
from trimast.stores.errors import StoreError
from trimast.stores.result_store import Bucket

UID = os.geteuid()


def plan_for(store: str, *, job: int = 1, number: int = 0) -> ResultPlan:
    return ResultPlan((), store, f"ann/j.{job}.1700000000000/{number}/0")


def create_probe(*stores: str) -> StoreProbe:
    return StoreProbe(stores, find_login=lambda _user: "")


def test_a_probe_leaves_no_file_and_counts_for_its_job_for_a_while(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        probe = create_probe()
        await probe.check(plan_for(store), UID)
        assert not probe.is_due(plan_for(store, number=1))
        assert not probe.is_due(plan_for(""))
        assert probe.is_due(plan_for(store, job=2))
        await until(lambda: probe.is_due(plan_for(store)))

    store = f"file://{tmp_path}"
    monkeypatch.setattr(store_probe, "VALID_S", 0)
    asyncio.run(story())
    assert os.listdir(tmp_path / "ann") == []


@pytest.mark.parametrize(
    ("below", "stores", "uid", "reason"),
    [
        ("/absent", (), UID, "create the directory"),
        ("", ("s3://other",), UID, "only the stores in its --result-stores"),
        ("", (), UID + 1, "that an operator has named"),
    ],
)
def test_a_probe_writes_only_where_an_upload_would(
    tmp_path: Path, below: str, stores: tuple[str, ...], uid: int, reason: str
) -> None:
    async def story() -> None:
        await create_probe(*stores).check(plan_for(f"file://{tmp_path}{below}"), uid)

    with pytest.raises(StoreError, match=reason) as raised:
        asyncio.run(story())
    assert raised.value.is_permanent
    assert os.listdir(tmp_path) == []


def test_a_store_need_not_allow_deletion(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def deny(*_arguments: object) -> None:
        raise StoreError("access is denied", is_permanent=True)

    async def story() -> None:
        await create_probe().check(plan_for(f"file://{tmp_path}"), UID)

    monkeypatch.setattr(DirectoryWriter, "delete", deny)
    asyncio.run(story())


def test_a_hanging_store_delays_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    released = threading.Event()

    def hang(*_arguments: object) -> None:
        released.wait()
        raise StoreError("released")

    async def story() -> None:
        probe = create_probe()
        with monkeypatch.context() as patch:
            patch.setattr(store_probe, "TIMEOUT_S", 0)
            for job in range(THREADS_PER_USER + 1):
                with pytest.raises(StoreError, match="does not respond") as raised:
                    await probe.check(plan_for("s3://hanging", job=job), UID)
                assert not raised.value.is_permanent
        await probe.check(plan_for(f"file://{tmp_path}"), UID)
        released.set()
        with pytest.raises(StoreError, match="released"):
            await probe.check(plan_for("s3://hanging"), UID)

    monkeypatch.setattr(Bucket, "write", hang)
    asyncio.run(story())
