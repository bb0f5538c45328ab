"""Metrics of performed effects. `test_assembly` tests the effects themselves."""

from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from tests.harness.agent.fake_containerizer import FakeContainerizer
from tests.harness.agent.one_agent import (
    AGENT,
    INFO,
    KEY,
    MASTER,
    RUNNING,
    STARTING,
    agent_with_running_task,
    task_info,
)
from trimast.agent.core import effects as fx
from trimast.agent.core.log_effects import (
    LogRegistered,
    LogReportsAcknowledged,
    LogTaskFinished,
    OrderRefusal,
    RefuseOrder,
)
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.agent.runtime.prober import Prober
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.effects import EffectPerformer
from trimast.agent.server.job_metrics import JobMetrics
from trimast.agent.server.metrics import AgentMetrics
from trimast.model import agent_link
from trimast.model.agent_link import LinkId
from trimast.model.task_lifecycle import TaskState


class Unlinked:
    """A link that accepts all messages."""

    def send(self, message: object) -> None:
        pass

    def announce(self) -> None:
        pass


class Stage:
    def __init__(self, tmp_path: Path) -> None:
        state = agent_with_running_task().state
        self.registry = CollectorRegistry()
        self.told: list[Any] = []
        unused: Any = Unlinked()
        self.performer = EffectPerformer(
            state,
            link=unused,
            journal=unused,
            checkpoints=unused,
            containerizer=FakeContainerizer(self.told.append),
            sandboxes=Sandboxes(tmp_path),
            metrics=AgentMetrics(self.registry, state),
            job_metrics=JobMetrics(state, lambda _launch: "", dict),
            executors=ExecutorStreams(),
            prober=Prober(Sandboxes(tmp_path), unused, unused, unused),
            disk_limits=DiskLimits(has_quota=False, usual_bytes=0),
            uploader=unused,
            manifests=unused,
            holder=unused,
            settler=unused,
            seal=lambda _key: None,
            volumes=unused,
            routes=unused,
            access=unused,
            on_admitted=lambda _distrusted: self.told.append("admitted"),
            on_end=self.told.append,
        )


@pytest.mark.parametrize(
    ("effect", "name", "labels", "count"),
    [
        (fx.StartProcess(AGENT, KEY, 7, task_info(), ""), "launches", {}, 1),
        (agent_link.StatusReports(LinkId(1), (STARTING, RUNNING)), "reports_sent", {}, 2),
        (
            agent_link.StatusReports(LinkId(1), (STARTING, RUNNING), again=True),
            "reports_resent",
            {},
            2,
        ),
        (LogReportsAcknowledged(3), "reports_taken", {}, 3),
        (LogTaskFinished(KEY, 7, TaskState.FAILED, ""), "task_ends", {"state": "failed"}, 1),
        (agent_link.Hello(LinkId(1), AGENT, INFO, b"", 0), "link_reconnects", {}, 0),
        (agent_link.Hello(LinkId(2), AGENT, INFO, b"", 0), "link_reconnects", {}, 1),
        (
            RefuseOrder(OrderRefusal.STALE_EPOCH, 1),
            "orders_refused",
            {"reason": "stale_epoch"},
            1,
        ),
    ],
    ids=lambda value: type(value).__name__,
)
def test_effects_are_counted(
    tmp_path: Path, effect: fx.AgentEffect, name: str, labels: dict[str, str], count: int
) -> None:
    stage = Stage(tmp_path)
    stage.performer.perform(effect)
    assert stage.registry.get_sample_value(f"trimast_agent_{name}_total", labels) == count


def test_a_launch_that_reaches_a_stopping_agent_causes_no_warning(tmp_path: Path) -> None:
    stage = Stage(tmp_path)
    with capture_logs() as logs:
        stage.performer.perform(RefuseOrder(OrderRefusal.STOPPING, 1))
    assert [entry for entry in logs if entry["log_level"] != "debug"] == []


def test_registration_and_exit_call_their_callbacks(tmp_path: Path) -> None:
    stage = Stage(tmp_path)
    stage.performer.perform(LogRegistered(AGENT, MASTER, 3))
    stage.performer.perform(fx.ExitAgent(1, "why"))
    assert stage.told == ["admitted", 1]
