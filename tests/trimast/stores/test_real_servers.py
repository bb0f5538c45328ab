"""Buckets, and the jobs that use them, work with SeaweedFS and Azurite."""

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster, trimast
from tests.harness.conditions import eventually
from tests.harness.leader.stored_jobs import StoreCluster
from tests.harness.programs.store_servers import StoreServer, azurite, seaweedfs
from trimast.agent.results.transfer import Transfer
from trimast.jobs import Job, submit
from trimast.model.jobs.results import ResultPlan
from trimast.stores.errors import ObjectLost, StoreError
from trimast.stores.result_store import Bucket, read_manifest, read_verified

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
PREFIX = "ann/j.5.1700000000000/0/0"
NAMES = [
    *("a/b", "a\\b", "a%5Cb", "a%2Fb", "a./b", "a/b.", "a/b ", "a/ b", "a/+b", "A/b"),
    *("a/b?c", "a/b#c", "a/b\n", "a/*", "\u00e9", "e\u0301", "\udce9"),
]


@pytest.fixture(scope="module", params=[seaweedfs, azurite])
def running_server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[StoreServer]:
    with request.param(tmp_path_factory.mktemp("store")) as server:
        yield server


@pytest.fixture
def store(running_server: StoreServer, monkeypatch: pytest.MonkeyPatch) -> StoreServer:
    for name, value in running_server.environment.items():
        monkeypatch.setenv(name, value)
    return running_server


def test_each_file_has_its_own_object(store: StoreServer, tmp_path: Path) -> None:
    sandbox = tmp_path / "sandbox"
    written = {name: ascii(name).encode() for name in NAMES}
    written["large"] = bytes(range(256)) * 50_000
    for name, contents in written.items():
        (sandbox / name).parent.mkdir(parents=True, exist_ok=True)
        (sandbox / name).write_bytes(contents)
    url = f"{store.url}/names"
    Transfer(ResultPlan((), url, PREFIX), sandbox, (), threading.Lock()).run()
    bucket = Bucket(url)
    files = read_manifest(bucket, PREFIX).files
    assert {file.path: b"".join(read_verified(bucket, PREFIX, file)) for file in files} == written


def test_objects_of_release_1_0_stay_readable(store: StoreServer) -> None:
    bucket = Bucket(store.url)
    for name in ("old/a\\b", "old/c."):
        bucket._store.put(name, b"old")
        assert list(bucket.read(name)) == [b"old"]


def test_a_job_is_found_and_read_without_its_cluster(store: StoreServer) -> None:
    url = f"{store.url}/jobs"
    cluster = StoreCluster()
    cluster.connect("a1")
    name = cluster.submit(name="a@b:c+d", results=url)
    task_id = f"{name}.0.0"
    cluster.upload(task_id)
    cluster.end_stored(task_id)
    cluster.write_manifests()
    assert Job(name, results=url).outputs() == {0: task_id.encode()}


def test_a_listing_returns_the_names_that_were_written(store: StoreServer) -> None:
    bucket = Bucket(f"{store.url}/listed")
    names = {"ann.", "a\\b", "a%5Cb", "\udce9"}
    for name in names:
        bucket.write(f"{name}/{name}", 1, [b"x"])
    assert set(bucket.list_names("")) == names
    for name in names:
        assert bucket.list_names(name) == [name]


def test_backups_can_be_listed_and_deleted(store: StoreServer) -> None:
    bucket = Bucket(f"{store.url}/backups")
    for name in ("1.backup", "2.backup"):
        bucket.write(name, 1, [b"x"])
    bucket.delete("1.backup")
    assert bucket.list_keys() == ["2.backup"]
    with pytest.raises(ObjectLost):
        list(bucket.read("1.backup"))


def test_errors_name_their_cause(store: StoreServer, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(StoreError, match="the bucket does not exist"):
        list(Bucket(f"{store.url}-typo").read("key"))
    for name, value in store.wrong_environment.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(StoreError, match="access is denied") as raised:
        Bucket(store.url).write("key", 1, [b"x"])
    assert raised.value.is_permanent


def test_a_job_waits_for_its_store_and_cannot_choose_the_settings_of_the_agent(
    store: StoreServer, start_cluster: StartCluster
) -> None:
    cluster = start_cluster(masters=1)
    masters = ",".join(cluster.master_addresses)
    with store.paused():
        job = submit(
            "mkdir a empty; echo 1 > a/b; echo 2 > 'a\\b'",
            name="parts",
            outputs=["a*", "empty"],
            results=store.url,
            env=store.wrong_environment,
            retries=0,
            masters=masters,
        )
        reason = f"cannot write to {store.url}"
        assert eventually(lambda: reason in trimast(cluster, "explain", "job", "parts").stdout)
    job.wait()
    reader = submit("cd inputs/parts/0; cat a/b 'a\\b'", input_from=["parts"], masters=masters)
    reader.wait()
    assert reader.outputs() == {0: b"1\n2\n"}
