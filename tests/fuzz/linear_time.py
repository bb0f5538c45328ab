"""Checks that costly inputs take linear CPU time, including the work in C that tests cannot count.

python -m tests.fuzz.linear_time
"""

from contextlib import suppress

from tests.fuzz.budgets import cpu_budget
from tests.fuzz.costly_inputs import COSTLY_JOBS, create_container, describe_job, repeat_parts
from tests.fuzz.regular_expressions import check_cpu_time, list_linear_expressions
from tests.fuzz.targets import TARGETS
from tests.fuzz.valid_inputs import SOUND
from trimast.master.api.jobs.parser import parse_job
from trimast.mesos.codecs.containers import container_from_proto


def main() -> None:
    for expression in list_linear_expressions():
        print(f"timing the expression {expression.pattern!a}", flush=True)
        check_cpu_time(expression)

    for fields, _ in COSTLY_JOBS:
        print(f"timing a job with {', '.join(fields)}", flush=True)
        description = describe_job(fields)
        with cpu_budget(len(description)), suppress(ValueError):
            parse_job(description)

    print("timing a container with many volumes", flush=True)
    container = create_container(volume_count=30_000)
    with cpu_budget(container.ByteSize(), per_byte_s=3e-6):
        container_from_proto(container)

    for name, target in TARGETS.items():
        print(f"timing the target {name}", flush=True)
        for data in repeat_parts(SOUND[name]):
            with cpu_budget(len(data)):
                target(data)


if __name__ == "__main__":
    main()
