"""`trimast stop` refuses to break the quorum."""

from contextlib import closing
from pathlib import Path
from typing import cast

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.cli.machines.quorum_check import validate_stop
from trimast.net.client.responses import MasterStatus


@pytest.mark.parametrize(
    ("members", "responding", "ready", "may_stop"),
    [
        pytest.param("abc", "abc", "abc", True, id="healthy"),
        pytest.param("abc", "ab", "ab", False, id="another is down"),
        pytest.param("abc", "abc", "ab", False, id="another is impaired"),
        pytest.param("abc", "abc", "bc", True, id="it is impaired"),
        pytest.param("abc", "ab", "", False, id="election"),
        pytest.param("abc", "a", "", True, id="quorum is lost"),
        pytest.param("abcde", "abcd", "abcd", True, id="four of five"),
        pytest.param("a", "a", "a", False, id="only master"),
        pytest.param("b", "ab", "b", True, id="not a member"),
    ],
)
def test_a_master_may_stop_unless_the_quorum_needs_it(
    members: str, responding: str, ready: str, may_stop: bool
) -> None:
    reports = [
        {
            "id": name,
            "configuration": 1,
            "term": 1,
            "leader": min(ready, default=None),
            "is_voter": name in members,
            "error": "" if name in ready else "it is not ready",
            "members": [{"id": member} for member in members],
        }
        for name in responding
    ]
    reason = validate_stop("a", cast("list[MasterStatus]", reports))
    assert (reason is None) == may_stop


@pytest.mark.parametrize(("copying", "may_stop"), [("a", True), ("b", False)])
def test_a_master_may_not_stop_while_another_copies_files(copying: str, may_stop: bool) -> None:
    members = [{"id": name} for name in "abc"]
    ready = {"configuration": 1, "term": 1, "leader": "a", "is_voter": True, "error": ""}
    reports = {name: {**ready, "id": name, "members": members} for name in "abc"}
    reports[copying]["files_error"] = "this master lacks 1 file"
    reason = validate_stop("a", cast("list[MasterStatus]", list(reports.values())))
    assert (reason is None) == may_stop


@pytest.mark.long
def test_the_second_of_three_masters_stops_only_with_force(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path)) as cluster:
        token = TOKEN.findall(cluster.set_up("init"))[0]
        for _ in range(2):
            cluster.set_up("join", token)
        stop_second = ("stop", "--dir", str(cluster.machines[1]))
        stop_third = ("stop", "--dir", str(cluster.machines[2]))
        # The master that has waited for its partner may not be ready yet.
        assert eventually(lambda: "stopped" in cluster.run(*stop_third), retry_on=(AssertionError,))
        assert "would break the quorum" in cluster.run(*stop_second, code=1)
        assert "stopped the master" in cluster.run(*stop_second, "--force")
