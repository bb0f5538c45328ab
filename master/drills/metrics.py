"""The metrics of drills, which every master reports from its registry."""

from collections.abc import Callable, Iterator

from msgspec import Struct
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.drills import summarize_drills
from trimast.model.drills import DrillStage, parse_drill_schedule
from trimast.model.policy import ClusterPolicy
from trimast.process.clock import wall_ms


class DrillCollector(Struct, eq=False):
    registry: RegistryState
    policy: Callable[[], ClusterPolicy]

    def collect(self) -> Iterator[Metric]:
        history = self.registry.drills
        schedule = parse_drill_schedule(self.policy().drill_schedule)
        summary = summarize_drills(self.registry, schedule, wall_ms())
        yield GaugeMetricFamily(
            "trimast_master_drill_failed",
            "1 from a failed drill until `trimast drill acknowledge`. No drill is scheduled then.",
            value=summary.failed is not None,
        )
        yield GaugeMetricFamily(
            "trimast_master_drill_overdue",
            "1 if a drill was due 15 minutes ago or earlier, and none has passed since.",
            value=summary.is_overdue,
        )
        times = GaugeMetricFamily(
            "trimast_master_last_drill_timestamp_seconds",
            "When the last drill of each kind and outcome began, in seconds since 1970.",
            labels=["kind", "outcome"],
        )
        durations = GaugeMetricFamily(
            "trimast_master_last_drill_duration_seconds",
            "The time until the election, the first commit and the recovery of all masters, in "
            "the last drill of each kind that has passed.",
            labels=["kind", "stage"],
        )
        records = filter(None, (history.proven, history.failed, *history.records))
        latest = {(record.plan.kind, record.result.stage): record for record in records}
        for (kind, stage), record in latest.items():
            result = record.result
            if not stage.is_open:
                times.add_metric([kind, stage], record.began_at_ms / 1000)
            if stage is DrillStage.PASSED:
                durations.add_metric([kind, "election"], result.elected_ms / 1000)
                durations.add_metric([kind, "commit"], result.committed_ms / 1000)
                durations.add_metric([kind, "recovery"], result.recovery_ms / 1000)
        yield from (times, durations)
