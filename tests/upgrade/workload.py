"""The work of two users that runs throughout the upgrade of a deployed cluster."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tests.harness.cluster.mesos_framework import MesosFramework
from tests.harness.conditions import eventually
from tests.harness.machines.cluster import ADMIN, DEVELOPER
from tests.upgrade.service_client import ServiceClient
from tests.upgrade.witness import Witness
from tests.upgrade.workstation import PROXY_URL, Workstation

AGENTS: Final = 2
SECRETS: Final = {ADMIN: "north", DEVELOPER: "south"}
"""The value of each user's secret `WORD`."""
SMALL: Final = "--cpus 0.05 --memory 64"
PRINT_SECRET: Final = "echo $TRIMAST_TASK_NUMBER $WORD"
_ARRAY_COUNT: Final = 600
_INSTANCE: Final = "$TRIMAST_JOB.$TRIMAST_TASK_NUMBER"
_SERVE_SECRETS: Final = "exec /opt/trimast/bin/python3 -m http.server -d $TRIMAST_SECRETS $PORT"


def check_output(workstation: Workstation, user: str, job: str, count: int) -> None:
    """Wait for a job that runs `PRINT_SECRET`, and compare its output."""
    workstation.run(user, f"trimast job wait {job}")
    lines = workstation.run(user, f"trimast logs {job}").splitlines()
    assert lines == [f"{number} {SECRETS[user]}" for number in range(count)], lines


class Workload:
    """A service, an array of short tasks, a long task on each agent, and a Mesos framework."""

    def __init__(self, workstation: Workstation, witness: Witness) -> None:
        self._workstation = workstation
        self._witness = witness
        self._framework = MesosFramework(PROXY_URL)
        self._client = ServiceClient(
            f"{PROXY_URL}/v1/jobs/web/addresses", "/word", SECRETS[ADMIN].encode()
        )
        self._may_move_service = False

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the work. Afterwards, let it finish, and check its results."""
        self._submit_jobs()
        with (
            self._workstation.proxy(DEVELOPER),
            self._framework.connected(),
            self._client.sending(),
        ):
            self._framework.launch("mesos.long", self._witness.command("mesos.long", "long"))
            self._framework.wait_for("mesos.long", "TASK_RUNNING")
            yield
            self._finish()
        self._check_undisturbed()
        self._workstation.run(ADMIN, "trimast job cancel web")

    def check(self) -> None:
        """Check that the array and the framework can start tasks, and that nothing has failed."""
        started = self._witness.count("array.")
        name = f"mesos.{len(self._framework.states)}"
        self._framework.launch(name, self._witness.command(name, "none"))
        self._framework.wait_for(name, "TASK_FINISHED")
        has_progressed = eventually(lambda: self._witness.count("array.") > started)
        assert has_progressed, f"the array stays at {started} of {_ARRAY_COUNT} instances"
        self._check_undisturbed()

    def expect_drains(self) -> None:
        """Let the long tasks finish, since a drain waits for them, and let the service move."""
        self._witness.long_gate.set()
        self._may_move_service = True

    def summary(self) -> str:
        return (
            f"{self._client.requests} requests, {len(self._client.failures)} failed; "
            f"{len(self._witness.starts)} starts of {len(set(self._witness.starts))} tasks; "
            f"{len(self._framework.subscriptions)} subscriptions"
        )

    def _submit_jobs(self) -> None:
        command = self._witness.command
        self._submit(
            ADMIN,
            name="web",
            command=f"{command(_INSTANCE, 'none')} && {_SERVE_SECRETS}",
            service=True,
            count=AGENTS,
            ports=1,
            secrets=["WORD:file=word"],
            **{"health.http": "/word", "health.delay": "2s", "health.interval": "2s"},
        )
        self._submit(
            DEVELOPER,
            name="long",
            command=f"{command(_INSTANCE, 'long')} && {PRINT_SECRET}",
            count=AGENTS,
            max_per_agent=1,
            secrets=["WORD"],
            retries=0,
        )
        self._submit(
            DEVELOPER,
            name="array",
            command=f"{command(_INSTANCE, 'short')} && {PRINT_SECRET}",
            count=_ARRAY_COUNT,
            max_parallel=2,
            secrets=["WORD"],
            retries=0,
        )
        self._workstation.run(ADMIN, "trimast job wait --rollout web")
        assert eventually(lambda: self._witness.count("long.") == AGENTS)

    def _submit(self, user: str, **fields: object) -> None:
        lines = [f"{field} = {json.dumps(value)}\n" for field, value in fields.items()]
        (self._workstation.directory / "job.toml").write_text("".join(lines))
        self._workstation.run(user, f"trimast submit {SMALL} job.toml")

    def _finish(self) -> None:
        self._witness.long_gate.set()
        self._witness.short_gate.set()
        self._framework.wait_for("mesos.long", "TASK_FINISHED")
        check_output(self._workstation, DEVELOPER, "long", AGENTS)
        check_output(self._workstation, DEVELOPER, "array", _ARRAY_COUNT)

    def _check_undisturbed(self) -> None:
        assert not self._client.failures, self._client.failures[:20]
        assert len(set(self._framework.subscriptions)) == 1, self._framework.subscriptions
        for name, starts in Counter(self._witness.starts).items():
            starts_max = 1
            if self._may_move_service and name.startswith("web."):
                # Each drain may move the instance, and so may the spreading after it.
                starts_max += 2 * AGENTS
            assert starts <= starts_max, f"{name} has started {starts} times"
