"""A release fails to install, comes from the chart of 1.0.0, or loses its masters."""

import re

import pytest

from deploy.release import ROOT
from tests.harness.kubernetes.images import CURRENT_TAG, RELEASED_TAG, released_source
from tests.harness.kubernetes.release import Release, commands_with, start_job, wait_until


def test_an_installation_without_a_quorum_fails(release: Release) -> None:
    release.values["agents"]["replicas"] = 0
    release.shell(commands_with("tls provision"))
    release.kubectl("delete secret trimast-m2 trimast-m3")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED: failed post-install"):
        release.shell(commands_with("helm install").replace("--wait", "--wait --timeout 25s"))
    log = release.kubectl("logs job/trimast-rolling-update")
    assert log.endswith("not ready: trimast-m1, trimast-m2, trimast-m3\n")
    assert "waiting_for_identity" in release.kubectl("logs trimast-m2-0")


def test_tasks_survive_an_upgrade_from_the_first_release(release: Release) -> None:
    release.use_chart_of(released_source())
    release.values["image"]["tag"] = RELEASED_TAG
    release.shell(commands_with("tls provision"))
    release.shell("helm install trimast deploy/helm/trimast -n trimast -f values.yaml")
    release.wait_for_pods("trimast-m1-0", "trimast-m2-0", "trimast-m3-0", "trimast-agent-0")
    release.log_in()
    job = start_job()

    release.use_chart_of(ROOT)
    release.values["image"]["tag"] = CURRENT_TAG
    assert "is headless" in release.upgrade()
    pods = release.pod_uids("master")
    assert "is headless" not in release.shell(commands_with("delete service"))
    assert release.kubectl("get service trimast-m1 -o jsonpath={.spec.clusterIP}") != "None"
    assert release.pod_uids("master") == pods
    wait_until(lambda: job.progress.running == 1)  # DNS may still have the addresses of Pods.
    assert release.shell("trimast run --cpus 0.1 -- echo again") == "again\n"
    assert job.attempts == []

    job.cancel()
    release.kubectl("delete pod trimast-agent-0")
    release.wait_for_pods("trimast-agent-0")
    release.wait_until_healthy()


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
    restore = commands_with("init --restore").replace("FILE", newest_backup()).replace("KEY", key)
    release.kubectl("delete statefulset trimast-m{1,2,3}")
    release.kubectl("delete pvc data-trimast-m{1,2,3}-0")

    release.values["masters"]["ids"] = ["m4", "m5", "m6"]
    release.shell(commands_with("here=") + restore)
    release.wait_for_pods("trimast-m4-0", "trimast-m5-0", "trimast-m6-0", "trimast-agent-0")
    release.log_in("m4")
    release.shell("trimast hold release --yes")
    assert release.shell("trimast run --cpus 0.1 -- echo again") == "again\n"
    assert job.progress.running == 1
    assert job.attempts == []

    release.shell(commands_with("token agent").replace("m1", "m4"))
    release.values["agents"]["replicas"] = 2
    release.upgrade()
    release.wait_for_pods("trimast-agent-1")
