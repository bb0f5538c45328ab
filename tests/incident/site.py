"""Five masters, three agents, Prometheus and an operator's laptop, set up as the guides say."""

import json
import re
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN
from tests.incident.conditions import wait_until
from tests.incident.documents import fill_in, section
from tests.incident.load import INSTANCES, Load, count_service_instances
from tests.incident.machines import Machine, Network, say
from tests.incident.monitoring import Monitoring

MASTERS: Final = 5
AGENTS: Final = 3
NO_LEADER: Final = 3
"""The exit code of `trimast status` without a leader."""

SETUP: Final = section("guides/deploying", "Machines with systemd")


def in_parallel(act: Callable[[Machine], object], machines: Iterable[Machine]) -> None:
    with ThreadPoolExecutor(MASTERS + AGENTS) as pool:
        list(pool.map(act, machines))


def id_of(machine: Machine) -> str:
    """Return the id of the master or agent on a machine."""
    return str(json.loads(machine.read("cat /var/lib/trimast/*/ready"))["id"])


class Site:
    """The cluster `prod` and the machines around it.

    Attributes:
        is_settled: whether the last incident is over, so that another one can use this site.
    """

    def __init__(self, network: Network, *, clock_ahead_s: int = 0) -> None:
        def add(name: str) -> Machine:
            return network.add_machine(name, clock_ahead_s=clock_ahead_s)

        self.network = network
        self.masters = [add("master") for _ in range(MASTERS)]
        self.agents = [add("agent") for _ in range(AGENTS)]
        self.laptop = add("laptop")
        self.alerts = Monitoring(add("monitor"), network.shared)
        self.load = Load(network.shared)
        self.is_settled = False

        first = self.masters[0]
        printed = first.run(SETUP.command("init")).out
        [self.recovery_key] = RECOVERY_KEY.findall(printed)
        for machine, name in ((self.laptop, "alice"), (self.alerts.machine, "monitor")):
            [token] = TOKEN.findall(first.run(SETUP.command("token user", NAME=name)).out)
            machine.run(SETUP.command("login", TOKEN=token))
        first.run(f"trimast master autopilot --size {MASTERS}")
        join_first = SETUP.command("join -", TOKEN=TOKEN.findall(printed)[0])
        in_parallel(lambda machine: machine.run(join_first), self.masters[1:3])
        in_parallel(lambda each: self.join(each, "master"), self.masters[3:])
        in_parallel(lambda each: self.join(each, "agent"), self.agents)
        self.alerts.configure()
        self.load.submit(self.laptop)

    def create_token(self, kind: str) -> str:
        [token] = TOKEN.findall(self.laptop.run(SETUP.command(f"token {kind}")).out)
        return str(token)

    def join(self, machine: Machine, kind: str) -> None:
        machine.run(SETUP.command("join -", TOKEN=self.create_token(kind)))

    def status(self, machine: Machine | None = None) -> dict[str, Any]:
        """Return the output of `trimast status --json`, or {} if no master responds."""
        command = section("guides/operating", "Status").command("status")
        result = (machine or self.laptop).try_to_run(f"{command} --json")
        status: dict[str, Any] = json.loads(result.out or "{}")
        expected = NO_LEADER if not status.get("quorum") else 0 if status["healthy"] else 1
        assert result.code == expected, result
        return status

    def leader(self) -> Machine:
        leader = wait_until(lambda: self.status().get("leader"), "a master leads")
        return next(each for each in self.masters if id_of(each) == leader)

    def followers(self) -> list[Machine]:
        leader = self.leader()
        return [each for each in self.masters if each is not leader]

    def wait_for_problems(self, *patterns: str) -> list[str]:
        """Wait until `trimast status` reports exactly these problems, and return their remedies."""

        def find() -> list[str]:
            problems = self.status().get("problems", [])
            remedies = [
                each["remedy"]
                for pattern in patterns
                for each in problems
                if re.search(pattern, each["problem"])
            ]
            return remedies if len(remedies) == len(problems) == len(patterns) else []

        return wait_until(find, f"the problems are {patterns}", self.status)

    def take_first_look(self, alert: str, **values: object) -> str:
        """Run each `trimast` command of the runbook's first look, and return all output."""
        commands = section("guides/runbook", alert).item("First look").commands()
        results = [
            self.laptop.run(fill_in(each, **values), code=None)
            for each in commands
            if each.startswith("trimast ")
        ]
        for result in results:
            assert result.code in (0, 1, NO_LEADER)
            assert "Traceback" not in result.err
        return "".join(each.out + each.err for each in results)

    def settle(self, *, restarts: int = 0, moves_max: int = 0, repeats_max: int = 0) -> None:
        """Check that the incident is over, and what it did to the load (see `Load.check`)."""
        wait_until(lambda: self.status().get("healthy"), "the cluster is healthy", self.status)
        status = self.status()
        masters = {f"{each.address}:5050" for each in self.masters}
        assert {each["http"] for each in status["masters"]} == masters
        assert status["failure_tolerance"] == MASTERS // 2
        assert list(status["versions"].values()) == [MASTERS + AGENTS]
        targets = masters | {f"{each.address}:5051" for each in self.agents}

        def scraped() -> set[str]:
            return self.alerts.query("up == 1", "instance")

        wait_until(lambda: scraped() == targets, "Prometheus scrapes all machines", scraped)

        def count_instances() -> list[int]:
            return list(filter(None, map(count_service_instances, self.agents)))

        spread = [1] * INSTANCES
        wait_until(lambda: count_instances() == spread, "the service is spread", count_instances)
        self.load.check(restarts=restarts, moves_max=moves_max, repeats_max=repeats_max)
        self.alerts.check_quiet()
        self.is_settled = True
        say("=== The cluster is healthy, and no alert fires.")
