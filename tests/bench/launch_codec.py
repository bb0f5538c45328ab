"""CPU time to encode and decode the launch of a job's task, beside a `TaskInfo` of Mesos.

python -m tests.bench.launch_codec
"""

import time
from typing import Any, Final

from msgspec.structs import replace

from tests.harness.agent.job_tasks import a_job, order_for, over_the_link
from trimast.link.compat.option_variables import downgrade_order
from trimast.link.orders import LINK_VERSION
from trimast.model.agent_link import RunTask
from trimast.model.ids import FrameworkId

LAUNCHES: Final = 200
ROUNDS: Final = 15
JOBS: Final[dict[str, dict[str, Any]]] = {
    "/bin/true": {"command": ["/bin/true"]},
    "40 variables": {"env": {f"NAME_{n}": "value" for n in range(40)}, "output": "{}.out"},
    "service": {"service": True, "image": "nginx", "publish": [80], "health": {"http": "/"}},
}


def measure_us(orders: list[RunTask], link_version: int) -> float:
    start_s = time.process_time()
    received = over_the_link(orders, link_version)
    elapsed_s = time.process_time() - start_s
    assert received == orders
    return elapsed_s / len(orders) * 1e6


def main() -> None:
    for name, fields in JOBS.items():
        job = a_job(count=LAUNCHES, **fields)
        orders = [order_for(job, number) for number in range(LAUNCHES)]
        # Tasks of a framework take the format of release 1.0, without the cost of translating.
        mesos_orders = [
            replace(downgrade_order(order), framework_id=FrameworkId("f")) for order in orders
        ]
        rounds = [
            (measure_us(orders, LINK_VERSION), measure_us(mesos_orders, 1)) for _ in range(ROUNDS)
        ]
        job_us, mesos_us = map(min, zip(*rounds, strict=True))
        print(f"{name}: {job_us:.0f} µs, Mesos {mesos_us:.0f} µs, ratio {job_us / mesos_us:.2f}")


if __name__ == "__main__":
    main()
