"""The programs of VictoriaMetrics watch a real quorum, as `trimast prometheus --vmagent` says."""

import asyncio
import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster, start_cluster, trimast
from tests.harness.cluster.prometheus import Prometheus, read_page, serve
from tests.harness.conditions import eventually
from tests.harness.programs.rule_engines import NEW_PROGRAMS
from trimast.cli.cluster.prometheus import RULES
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member

__all__ = ["start_cluster"]

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def test_vmalert_pages_and_holds_alerts_whose_data_is_missing(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0)
    printed = trimast(cluster, "prometheus", "--vmagent", "--output-dir", str(tmp_path))
    advice = dict(re.findall(r"^  (\S+) (-.*)", printed.stderr, re.M))
    rules = tmp_path / RULES.name
    rules.write_text(re.sub(r" for: \d+m", " for: 1s", rules.read_text()))
    with ExitStack() as stack:

        def start(program: str, *options: str) -> str:
            command = (str(NEW_PROGRAMS / program), *advice[program].split(), *options)
            server = serve(tmp_path / program, printed.stdout, *command, "-httpListenAddr")
            return stack.enter_context(server)

        database = start("victoria-metrics", "-storageDataPath=data")
        write_option = f"-remoteWrite.url=http://{database}"
        start("vmagent", "-promscrape.config=settings.yml", f"{write_option}/api/v1/write")
        read_option = f"-datasource.url=http://{database}"
        vmalert = start("vmalert", read_option, write_option, "-notifier.blackhole")
        ask = Prometheus(database).ask

        def list_firing() -> set[str]:
            alerts = json.loads(read_page(vmalert, "/api/v1/alerts"))["data"]["alerts"]
            return {alert["name"] for alert in alerts if alert["state"] == "firing"}

        assert eventually(lambda: len(ask("up == 1")) == 3, 90)
        leader = asyncio.run(leader_of(cluster, 10))
        follower = next(master for master in cluster.masters if master.id != leader.id)
        kill_member(cluster, follower.id)
        assert eventually(lambda: bool(ask('trimast:held{alertname="TrimastQuorumAtRisk"}')), 90)
        kill_member(cluster, leader.id)
        assert eventually(lambda: "TrimastNoLeader" in list_firing(), 90)
        assert "TrimastQuorumAtRisk" in list_firing()
        for group in Prometheus(vmalert).get("rules")["groups"]:
            assert [rule for rule in group["rules"] if rule["health"] != "ok"] == []
    assert "duplicate scrape target" not in (tmp_path / "vmagent" / "log").read_text()
