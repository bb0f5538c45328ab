"""A release fails to install, or loses its masters."""

import re

import pytest

from tests.harness.kubernetes.release import Release, commands_with, start_job, wait_until
from trimast.jobs import Job


def test_an_installation_without_a_quorum_fails(release: Release) -> None:
    release.values["agents"]["replicas"] = 0
    release.shell(commands_with("tls provision"))
    release.kubectl("delete secret trimast-m2 trimast-m3")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED: failed post-install"):
        release.shell(commands_with("helm install").replace("--wait", "--wait --timeout 25s"))
    log = release.kubectl("logs job/trimast-rolling-update")
    assert log.endswith("not ready: trimast-m1, trimast-m2, trimast-m3\n")
    assert "waiting_for_identity" in release.kubectl("logs trimast-m2-0")


def test_tasks_survive_a_restore_after_the_loss_of_all_masters(release: Release) -> None:
    def newest_backup() -> str:
        names = release.kubectl("exec trimast-m1-0 -- ls /var/backups/trimast").split()
        return max((name for name in names if name.endswith(".backup")), default="")

    release.install()
    job = start_job()
    wait_until(lambda: newest_backup() != "")
    first_backup = newest_backup()
    # A new key causes a scheduled backup at once.
    [key] = re.findall(r"AGE-SECRET-KEY-\w+", release.shell("trimast backup --new-key"))
    wait_until(lambda: newest_backup() != first_backup)
    release.lose_masters_and_restore(newest_backup(), key)
    release.log_in("m4")
    release.shell("trimast hold release --yes")
    assert release.shell("trimast run --cpus 0.1 -- echo again") == "again\n"
    job = Job(f"operator-m1/{job.name}")  # The new login is another user's.
    assert job.progress.running == 1
    assert job.attempts == []

    release.shell(commands_with("token agent").replace("m1", "m4"))
    release.values["agents"]["replicas"] = 2
    release.upgrade()
    release.wait_for_pods("trimast-agent-1")
