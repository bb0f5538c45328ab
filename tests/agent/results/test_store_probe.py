"""A store is tested before a job starts, cheaply and with the rights of an upload."""

import asyncio
import os
import threading
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.fetcher_rig import fetching
from tests.harness.agent.job_tasks import KEY
from tests.harness.agent.one_agent import AGENT, task_info
from tests.harness.conditions import until
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import StartFailed
from trimast.agent.results import store_probe
from trimast.agent.results.directory import DirectoryWriter
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.results.uploader import THREADS_PER_USER
from trimast.agent.runtime.launch_pipeline import LaunchFetcher
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.jobs.process_options import ProcessOptions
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


@pytest.mark.parametrize("is_permanent", [False, True])
def test_a_launch_waits_only_for_a_transient_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_permanent: bool
) -> None:
    def fail(*_arguments: object) -> None:
        monkeypatch.undo()
        raise StoreError("marker", is_permanent=is_permanent)

    async def story() -> StartFailed | None:
        sandboxes = Sandboxes(tmp_path / "sandboxes")
        sandboxes.create(AGENT, KEY, 7)
        outcomes = asyncio.Queue[StartFailed | None]()
        order = StartProcess(AGENT, KEY, 7, task_info(KEY), "", results=plan_for(store))
        prepared: Any = None
        async with fetching(tmp_path) as rig:
            fetches = LaunchFetcher(
                rig.fetcher,
                sandboxes,
                on_fetched=lambda _run, _prepared, failure: outcomes.put_nowait(failure),
                on_postponed=lambda event: reasons.append(event.reason),
                store_probe=create_probe(),
            )
            assert fetches.has_work(order)
            assert not fetches.has_work(replace(order, options=ProcessOptions(is_service=True)))
            fetches.begin(order, prepared)
            return await outcomes.get()

    store = f"file://{tmp_path}"
    reason = f"cannot write to {store}: marker"
    reasons: list[str] = []
    monkeypatch.setattr(DirectoryWriter, "write", fail)
    outcome = asyncio.run(story())
    if is_permanent:
        assert outcome == StartFailed(KEY, 7, f"Cannot start the task: {reason}")
    else:
        assert (outcome, reasons) == (None, [f"waiting to start: {reason}"])
