"""Masters from a template are replaced in every way, while the cluster is in use.

SEED repeats the choices of a run.
"""

import json
import os
import secrets
import shutil
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.harness.cluster.master_group import MasterGroup
from tests.harness.cluster.mesos_framework import MesosFramework
from tests.harness.cluster.prometheus import Prometheus, prometheus
from tests.harness.cluster.steady_writer import SteadyWriter
from tests.harness.conditions import eventually
from trimast.auth.identity_directory import write_private
from trimast.model.addresses import host_in
from trimast.model.policy import DEFAULTS

BARE = ("--project", "none", "--requirements", "none")


LATER_SECRETS = {"mail_credentials": b"prod hunter2", "chat_webhooks": b"ops https://127.0.0.1:1/"}


def choose_policy(directory: Path) -> list[str]:
    """Return options that change every setting that a template may have, but `place_jobs`."""
    values = {name: str(value + 1) for name, value in DEFAULTS.items() if type(value) is int}
    values |= {"job_order": "age", "preempt": "true", "backup_interval_ms": "2s"}
    values |= {"drill_schedule": "0 0 29 2 *", "drill_kinds": "stall-disk"}
    values |= {"shared_zookeeper_port": "2181", "shared_dns_port": "8600"}
    values |= {"shared_dns_forward": "127.0.0.1:8601", "shared_host_names": "prod.example.org"}
    values["shared_jsonp_origins"] = "https://prod.example.org"
    values |= {"mail_server": "smtp://127.0.0.1:1", "mail_from": "prod@example.org"}
    values["notify_ca_file"] = "/etc/ssl/certs/ca-certificates.crt"
    for name in ("results", "backup_store"):
        (directory / name).mkdir()
        values[name] = (directory / name).as_uri()
    files = {"credentials": "marathon hunter2\n", "backup_credentials": "AWS_REGION=north\n"}
    for name, text in files.items():
        write_private(directory / name, text.encode())
        values[name] = str(directory / name)
    return [f"--set={name}={value}" for name, value in values.items()]


def replace_master(group: MasterGroup, victim: Path, random: Random) -> None:
    """Replace a master in a random way, and return as soon as the next one may stop."""
    is_orderly = random.random() < 0.5
    order = random.choice(["before", "after", "after, at the same address"])
    new_address = random.choice(group.list_free_addresses())
    if order == "before":
        group.boot(new_address)
        group.destroy(victim, is_orderly=is_orderly)
        group.run("health", "--quorum", "--wait", "120", timeout_s=150)
    else:
        group.destroy(victim, is_orderly=is_orderly)
        joined = group.boot(new_address if order == "after" else group.address(victim))
        assert "the cluster tolerates" in joined


def are_scraped(group: MasterGroup, monitor: Prometheus) -> bool:
    hosts = [host_in(row["metric"]["instance"]) for row in monitor.ask('up{role="master"} == 1')]
    return sorted(hosts) == sorted(map(group.address, group.masters))


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs the package prometheus")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("size", "generations"),
    [
        (3, 1),
        pytest.param(3, 2, marks=pytest.mark.long),
        pytest.param(5, 2, marks=pytest.mark.long),
    ],
)
def test_the_cluster_stays_the_same(tmp_path: Path, size: int, generations: int) -> None:
    seed = int(os.environ.get("SEED", secrets.randbelow(1_000_000)))
    print(f"SEED={seed}")  # noqa: T201 - pytest shows it after a failure.
    random = Random(seed)
    starts = tmp_path / "starts"

    def record_start(name: str) -> str:
        return f"echo {name} >> {starts}; exec sleep 3600"

    with closing(MasterGroup(tmp_path, size)) as group:
        group.compact_often()
        group.agent_settings["result_stores"] = [(tmp_path / "results").as_uri()]
        group.found("--spares", "1", *choose_policy(tmp_path))
        group.add_agent()
        group.run(
            "submit", "--name", "job", "--cpus", "0.1", *BARE, "--", "sh", "-c", record_start("job")
        )
        assert eventually(starts.exists)
        group.run("config", "set", "place_jobs", "false")
        for name, text in LATER_SECRETS.items():
            write_private(tmp_path / name, text)
            group.run("config", "set", name, str(tmp_path / name))
        policy = json.loads(group.run("config", "--json"))
        assert [row["name"] for row in policy if row["value"] == row["default"]] == []
        audit = group.run("audit", "--last", "0")
        scraping = json.loads(group.run("prometheus"))
        for job in scraping["scrape_configs"]:
            job["scrape_interval"] = "2s"
            for discovery in job["http_sd_configs"]:
                discovery["refresh_interval"] = "2s"

        writer = SteadyWriter(tmp_path / "users/admin/prod")
        with (
            prometheus(tmp_path / "prometheus", json.dumps(scraping)) as monitor,
            group.proxy() as url,
        ):
            framework = MesosFramework(url)
            with writer.running(), framework.connected():
                for _ in range(generations):
                    for victim in random.sample(group.masters, size):
                        framework.launch(victim.name, record_start(victim.name))
                        framework.wait_for(victim.name, "TASK_RUNNING")
                        replace_master(group, victim, random)
                assert eventually(lambda: are_scraped(group, monitor), within_s=60)

        assert writer.errors == []
        jobs = {row["name"] for row in json.loads(group.run("jobs", "--json"))}
        assert jobs == {"job", *writer.acknowledged}
        assert sorted(starts.read_text().split()) == sorted(["job", *framework.states])
        tasks = json.loads(group.run("tasks", "--json"))
        assert [task["state"] for task in tasks] == ["running"] * (1 + size * generations)
        assert set(framework.subscriptions) == {framework.subscriptions[0]}
        assert json.loads(group.run("config", "--json")) == policy
        backups = set((tmp_path / "backup_store").glob("*.backup"))
        assert eventually(lambda: not backups.issuperset(tmp_path.glob("backup_store/*.backup")))
        final_audit = group.run("audit", "--last", "0")
        assert final_audit.startswith(audit)
        assert all(f"submit job {name}\n" in final_audit for name in writer.acknowledged)
        assert group.run("audit", "--verify").count("complete and unchanged") == size
        assert "is healthy" in group.run("status")
