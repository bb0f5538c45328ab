"""The upgrade test attributes each line of a log to its build."""

from pathlib import Path

from tests.upgrade.logs import ClusterLogs

STRAY = "12:00:00Z warning  user_refused port=grpc last_user='unknown: the connection is closed'"
REFUSAL = "12:00:01Z warning  user_refused port=grpc last_user=nobody"


def test_only_the_earlier_build_may_log_a_warning_that_has_been_fixed(tmp_path: Path) -> None:
    logs = ClusterLogs(tmp_path)
    with (tmp_path / "m1.log").open("w", buffering=1) as log:
        log.write(f"{STRAY}\n{REFUSAL}\n")
        logs.mark_upgraded("m1")
        log.write(f"{STRAY}\n")
        logs.mark_upgraded("m1")
    assert logs.find_problems() == [
        f"m1.log, earlier build: {REFUSAL}",
        f"m1.log, new build: {STRAY}",
    ]
