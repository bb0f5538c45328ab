"""The usage of running instances in `trimast job show`."""

from typing import cast

from trimast.cli.job.instance_usage import describe_usage
from trimast.net.client.responses import InstanceRow, TaskUsage


def test_the_use_of_cpus_is_never_negative() -> None:
    samples = [
        cast(TaskUsage, {"at_s": at_s, "cpu_s": cpu_s, "asked": {}, "mem_bytes": 0})
        for at_s, cpu_s in ((1.0, 0.05), (2.0, 0.0))
    ]
    [line] = describe_usage(cast(InstanceRow, {"started_at_ms": None}), samples)
    assert line.startswith("uses: 0.00 CPUs now")
