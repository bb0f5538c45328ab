"""Dashboards are those of the table, and each alert has a test and a section in the runbook."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from deploy.grafana.generate import DIRECTORY, dashboard, file_name, of_one_cluster
from deploy.grafana.panels import DASHBOARDS

ROOT = Path(__file__).parents[2]
PROMETHEUS = ROOT / "deploy" / "prometheus"


def test_dashboards_are_up_to_date() -> None:
    found = {path.name: json.loads(path.read_text("utf-8")) for path in DIRECTORY.glob("*.json")}
    made = {file_name(title): dashboard(title, panels) for title, panels in DASHBOARDS.items()}
    assert found == made, "run: python -m deploy.grafana.generate"


def test_panels_do_not_overlap() -> None:
    for title, panels in DASHBOARDS.items():
        places = [panel["gridPos"] for panel in dashboard(title, panels)["panels"]]
        cells = [
            (x, y)
            for place in places
            for x in range(place["x"], place["x"] + place["w"])
            for y in range(place["y"], place["y"] + place["h"])
        ]
        assert len(cells) == len(set(cells))
        assert max(x for x, _ in cells) < 24


def test_expressions_are_limited_to_one_cluster() -> None:
    assert of_one_cluster('sum by (state) (rate(trimast_a_total{b="x"}[R])) / up') == (
        'sum by (state) (rate(trimast_a_total{cluster="$cluster", b="x"}[$__rate_interval]))'
        ' / up{cluster="$cluster"}'
    )


def test_every_alert_has_a_test_and_a_section_in_the_runbook() -> None:
    alerts = re.findall(r"- alert: (\w+)", (PROMETHEUS / "rules.yml").read_text("utf-8"))
    tested = re.findall(r"^ +alertname: (\w+)", (PROMETHEUS / "rules_test.yml").read_text(), re.M)
    explained = re.findall(r"^### (\w+)", (ROOT / "docs" / "runbook.md").read_text("utf-8"), re.M)
    assert len(alerts) == len(set(alerts))
    assert set(alerts) == set(tested)
    assert sorted(alerts) == sorted(explained)


def test_every_alert_is_held_unless_it_reports_missing_data() -> None:
    rules = (PROMETHEUS / "rules.yml").read_text("utf-8")
    alerts = set(re.findall(r"- alert: (\w+)", rules))
    held = alerts - {"TrimastNoLeader", "TrimastNoTargets", "TrimastLeaderNotScraped"}
    assert set(re.findall(r"labels: \{alertname: (\w+)\}", rules)) == held
    for name in held:
        selector = f'{{alertname="{name}"}}'
        assert f"{name}\n        expr: trimast:problem{selector} or trimast:held{selector}" in rules


@pytest.mark.skipif(shutil.which("promtool") is None, reason="there is no promtool")
@pytest.mark.long
@pytest.mark.timeout(400)
def test_alerts_fire_when_they_should() -> None:
    command = ["promtool", "test", "rules", str(PROMETHEUS / "rules_test.yml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("promtool") is None, reason="there is no promtool")
def test_prometheus_accepts_the_configuration() -> None:
    command = ["promtool", "check", "config", str(PROMETHEUS / "prometheus.yml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
