"""The files of jobs survive changes of members, and their loss affects only their jobs."""

import asyncio
import json
from collections.abc import Iterable
from http import HTTPStatus
from urllib.request import urlopen

import pytest

from tests.harness.cluster.local_cluster import StartCluster, invoke_on
from tests.harness.cluster.membership_changes import members_by, only, start, with_more
from tests.harness.conditions import WAIT_MAX_S, eventually
from tests.harness.master.content_masters import uris_of
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member
from trimast.net.api_client import ApiClient
from trimast.net.errors import ClusterError

OLD = ("m1", "m2", "m3")
NEW = ("m4", "m5", "m6")


def upload(cluster: ClusterFile, data: bytes) -> str:
    with urlopen(f"http://{cluster.masters[0].http}/v1/files?replicate=true", data) as response:
        return str(json.load(response)["sha256"])


def submit(api: ApiClient, name: str, *digests: str) -> None:
    api.write("POST", "/v1/jobs", {"name": name, "command": "true", "uris": uris_of(*digests)})


def count_copies(cluster: ClusterFile, masters: Iterable[str], digest: str) -> int:
    return sum(any((cluster.directory / name).glob(f"content/{digest}*")) for name in masters)


def test_files_survive_the_replacement_of_all_masters(start_cluster: StartCluster) -> None:
    cluster = with_more(start_cluster(masters=3, agents=0), *NEW)
    start(cluster.directory, *NEW)
    # The number of files makes their copies take much longer than that of the log.
    digests = [upload(cluster, b"%d" % number) for number in range(100)]
    added = [
        {"id": master.id, "raft": master.raft, "grpc": master.grpc, "http": master.http}
        for master in only(cluster, *NEW).masters
    ]
    for name in NEW:
        asyncio.run(members_by(cluster, name))
    with ApiClient(cluster.master_addresses, WAIT_MAX_S) as api:
        submit(api, "waits", *digests[2:])
        submit(api, "retryable", digests[0])
        api.write("POST", "/v1/jobs/retryable/cancel")
        service = {"name": "web", "service": True, "count": 0, "command": "true"}
        api.write("POST", "/v1/jobs", service | {"uris": uris_of(digests[1])})
        api.write("POST", "/v1/jobs", service)
        api.write("POST", "/v1/masters/changes", {"add": added})
        assert min(count_copies(cluster, OLD + NEW, digest) for digest in digests) >= 4
        api.write("POST", "/v1/masters/changes", {"remove": OLD})
    assert min(count_copies(cluster, NEW, digest) for digest in digests) >= 2
    for name in OLD:
        kill_member(cluster_in(cluster.directory), name)
    assert eventually(
        lambda: all(count_copies(cluster, NEW, digest) == 3 for digest in digests[2:])
    )


@pytest.mark.long
def test_a_lost_file_is_reported_and_makes_no_master_unready(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=0)
    digest = upload(cluster, b"data")
    with ApiClient(cluster.master_addresses, WAIT_MAX_S) as api:
        with pytest.raises(ClusterError, match="no master has it"):
            submit(api, "unknown", "0" * 64)
        submit(api, "waits", digest)
    assert eventually(lambda: count_copies(cluster, OLD, digest) == 3)
    leader = asyncio.run(leader_of(cluster, WAIT_MAX_S))
    follower = next(name for name in OLD if name != leader.id)
    kill_member(cluster, follower)
    for path in list(cluster.directory.glob(f"m?/content/{digest}*")):
        path.unlink()
    problem = "a file of job waits is on no master"
    assert eventually(lambda: problem in invoke_on(cluster, "status", "--json").stdout, 60)
    for master in cluster.masters:
        if master.id != follower:
            with urlopen(f"http://{master.http}/ready") as response:
                assert response.status == HTTPStatus.OK
