"""The upgrade of a busy cluster from an earlier release, on machines or in Kubernetes.

Users keep the old command line until the cluster is upgraded, and their logins until a lockout.
"""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Protocol

from deploy.release import ROOT
from tests.harness.clients.python_projects import publish
from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN
from tests.harness.conditions import eventually
from tests.harness.machines.cache import released_source
from tests.harness.machines.cluster import ADMIN, DEVELOPER
from tests.incident.documents import section
from tests.upgrade.new_features import DeployedFeatures
from tests.upgrade.witness import Witness, serve_witness
from tests.upgrade.workload import AGENTS, PRINT_SECRET, SECRETS, SMALL, Workload, check_output
from tests.upgrade.workstation import Workstation
from trimast.jobs.environments.inputs import OWN_PYTHON
from trimast.master.recovery.backup import open_backup
from trimast.model.releases import COMMAND_VERSION
from trimast.model.version import VERSION

MASTERS: Final = ("m1", "m2", "m3")
YEAR_MS: Final = "31536000000"
RETENTION_SETTINGS: Final = ("agent_retention_ms", "history_retention_ms")
"""These settings are raised to a year before the upgrade."""
_RETIRED: Final = "retired"
"""A user whose login is ended after the upgrade."""
_ON_EACH_AGENT: Final = f"{SMALL} --count {AGENTS} --max-per-agent 1 --retries 0"


class Deployment(Protocol):
    """Masters and agents that are operated with the commands of a guide.

    Attributes:
        old_version: The release that is installed first.
        test_host: The address at which tasks reach the test process.
        drains_agents: Whether tasks cannot survive the upgrade of their agent.
        agents_can_mount: Whether jobs can have several nodes.
    """

    old_version: str
    test_host: str
    drains_agents: bool
    agents_can_mount: bool

    def install_old_release(self, workstation: Workstation) -> str:
        """Start `MASTERS` and `AGENTS`, and return the output with the recovery key."""

    def run_on_first_master(self, command: str) -> str: ...

    def upgrade_first_master(self) -> None: ...

    def roll_back_first_master(self) -> None: ...

    def kill_master(self, master_id: str) -> None:
        """Send SIGKILL, and leave the restart to the supervisor."""

    def upgrade_masters(self) -> Iterator[int]:
        """Yield the number of upgraded masters after each step."""

    def upgrade_agent(self, number: int) -> None: ...

    def restore(self, backup: Path, key: str) -> str:
        """Destroy all masters, restore the backup, and return the address of a new master."""


def run_upgrade(deployment: Deployment, directory: Path) -> None:
    """Install, upgrade and restore a cluster. The users work in `directory`."""
    with serve_witness(deployment.test_host) as witness:
        _Scenario(deployment, Workstation(directory), witness).run()


class _Scenario:
    def __init__(self, deployment: Deployment, workstation: Workstation, witness: Witness) -> None:
        self._deployment = deployment
        self._workstation = workstation
        self._workload = Workload(workstation, witness)
        self._features = DeployedFeatures(workstation, witness)
        self._backup = workstation.directory / "old.backup"
        self._key_file = workstation.directory / "recovery.key"

    def run(self) -> None:
        self._workstation.install(released_source(self._deployment.old_version))
        [key] = RECOVERY_KEY.findall(self._deployment.install_old_release(self._workstation))
        self._key_file.write_text(key)
        self._add_user(ADMIN, "admin")
        self._add_user(DEVELOPER, "developer")
        self._log_in(_RETIRED, "viewer")
        for name in RETENTION_SETTINGS:
            self._workstation.run(ADMIN, f"trimast config set {name} {YEAR_MS}")
        self._features.leave_results()
        with self._workload.running():
            self._back_up(self._backup)
            self._check("the old release runs", upgraded=0)
            self._try_first_master()
            self._upgrade_cluster()
            self._check_users()
            self._workstation.install(ROOT)
            self._check_users()
            self._check_environment(DEVELOPER)
            self._configure_prometheus()
            self._end_old_login()
            self._revoke_master_tokens()
            self._workstation.run(ADMIN, "trimast status")
        self._report("the work has finished")
        self._features.check(agents_can_mount=self._deployment.agents_can_mount)
        self._report("the new features work")
        self._check_retention()
        self._restore(key)
        self._check_users()
        self._check_environment(ADMIN)
        self._report("the old backup is restored")
        self._lock_out()
        self._report("the lockout has finished")

    def _log_in(self, user: str, level: str) -> None:
        printed = self._deployment.run_on_first_master(f"trimast token user {user} --level {level}")
        [token] = TOKEN.findall(printed)
        self._workstation.run(user, f"echo {token} | trimast login -")

    def _add_user(self, user: str, level: str) -> None:
        """Give the user a login, a secret and results."""
        self._log_in(user, level)
        self._workstation.run(user, f"printf {SECRETS[user]} | trimast secret set WORD")
        options = f"--name of-{user} --secret WORD {_ON_EACH_AGENT}"
        script = f"{PRINT_SECRET} | tee result"
        self._workstation.run(user, f"trimast submit --wait {options} -- sh -c '{script}'")

    def _try_first_master(self) -> None:
        """Upgrade one master, kill a leader of each release, and roll the master back."""
        self._deployment.upgrade_first_master()
        self._check("m1 is upgraded", upgraded=1)
        for master_id in ("m2", "m1"):
            self._transfer_leadership(master_id)
            self._check(f"{master_id} leads", upgraded=1)
            assert self._workstation.status()["leader"] == master_id
            self._deployment.kill_master(master_id)
            self._check(f"the leader {master_id} was killed", upgraded=1)
        self._deployment.roll_back_first_master()
        self._check("m1 is rolled back", upgraded=0)
        self._transfer_leadership("m1")
        self._check("m1 leads with the old release", upgraded=0)

    def _upgrade_cluster(self) -> None:
        for upgraded in self._deployment.upgrade_masters():
            self._check(f"{upgraded} of the masters upgraded", upgraded=upgraded)
        if self._deployment.drains_agents:
            self._workload.expect_drains()
        for number in range(AGENTS):
            self._deployment.upgrade_agent(number)
            self._check(f"agent {number} is upgraded", upgraded=len(MASTERS) + number + 1)

    def _restore(self, key: str) -> None:
        address = self._deployment.restore(self._backup, key)
        guide = section("guides/backup-and-recovery", "Restore: all masters are lost")
        for user in SECRETS:
            self._workstation.run(user, guide.command("login --address", ADDRESS=address))
        self._wait_for_versions(upgraded=len(MASTERS) + AGENTS)
        hold = section("guides/backup-and-recovery", "The hold")
        for job in ("web", f"{DEVELOPER}/long", f"{DEVELOPER}/array"):
            self._workstation.run(ADMIN, hold.command("job cancel", NAME=job))
        self._workstation.run(ADMIN, hold.command("hold release"))

    def _check_retention(self) -> None:
        """Check that the settings have survived the rollback of the first master."""
        self._transfer_leadership("m1")
        with self._workstation.proxy(ADMIN):
            flags = self._workstation.get("/flags")["flags"]
        assert {flags[name] for name in RETENTION_SETTINGS} == {YEAR_MS}, flags

    def _configure_prometheus(self) -> None:
        output = self._workstation.directory / "prometheus"
        self._workstation.run(ADMIN, f"trimast prometheus --output-dir {output}")
        assert "TrimastAutopilotStuck" in (output / "alerts.yml").read_text()

    def _end_old_login(self) -> None:
        [login] = json.loads(self._workstation.run(_RETIRED, "trimast logins --json"))
        self._workstation.run(ADMIN, f"trimast logout {login['id']}")
        self._workstation.run(_RETIRED, "! trimast jobs")

    def _lock_out(self) -> None:
        """Replace the keys and logins of the old release, as after the theft of its backup."""
        self._workstation.run(ADMIN, "trimast lockout --since 1s --yes")
        self._workstation.run(DEVELOPER, "! trimast jobs")
        [token] = TOKEN.findall(self._workstation.run(ADMIN, f"trimast token user {DEVELOPER}"))
        self._workstation.run(DEVELOPER, f"echo {token} | trimast login -")
        self._wait_for_versions(upgraded=len(MASTERS) + AGENTS)
        self._check_users()

    def _revoke_master_tokens(self) -> None:
        for problem in self._workstation.status()["problems"]:
            for command in re.findall(r"trimast token revoke --id \S+", problem["remedy"]):
                self._workstation.run(ADMIN, command)

    def _transfer_leadership(self, master_id: str) -> None:
        if self._workstation.status()["leader"] != master_id:
            self._workstation.run(ADMIN, f"trimast transfer-leader --to {master_id}")

    def _check(self, step: str, *, upgraded: int) -> None:
        self._wait_for_versions(upgraded=upgraded)
        self._workload.check()
        self._check_new_job(DEVELOPER)
        self._check_rules(has_old_master=upgraded < len(MASTERS))
        self._report(step)

    def _check_rules(self, *, has_old_master: bool) -> None:
        """Check that the rules and commands change in one step, with the last master."""
        backup = self._workstation.directory / "latest.backup"
        expected = self._read_versions(self._backup) if has_old_master else {COMMAND_VERSION}

        def has_expected_versions() -> bool:
            self._back_up(backup)
            return self._read_versions(backup) == expected

        # The leader adopts rules in a periodic task. Versions never decrease.
        assert eventually(has_expected_versions, 60), (self._read_versions(backup), expected)

    def _back_up(self, path: Path) -> None:
        path.unlink(missing_ok=True)
        guide = section("guides/backup-and-recovery", "Back up")
        self._workstation.run(ADMIN, guide.command("--out", FILE=path))

    def _read_versions(self, path: Path) -> set[int]:
        with open_backup(str(path), str(self._key_file)) as backup:
            return {backup.state.rules_version, backup.state.command_version}

    def _check_new_job(self, user: str) -> None:
        output = self._workstation.run(user, f"trimast run {SMALL} --secret WORD -- printenv WORD")
        assert output == f"{SECRETS[user]}\n", output

    def _check_users(self) -> None:
        """Check the logins, secrets, results and permissions from before the upgrade."""
        for user, secret in SECRETS.items():
            self._check_new_job(user)
            check_output(self._workstation, user, f"of-{user}", AGENTS)
            self._workstation.run(user, f"rm -rf fetched; trimast job fetch of-{user} fetched")
            for number in range(AGENTS):
                result = self._workstation.directory / f"fetched/{number}/result"
                assert result.read_text() == f"{number} {secret}\n"
        refusal = self._workstation.run(DEVELOPER, f"! trimast logs of-{ADMIN} 2>&1")
        assert SECRETS[ADMIN] not in refusal, refusal

    def _check_environment(self, user: str) -> None:
        """Use a feature that needs the new rules of the masters, and the packaged uv."""
        wheel = publish(self._workstation.directory / "wheels", "tiny", "0.7")
        program = "python3 -c 'import tiny; print(tiny.VERSION)'"
        options = f"--name tiny-{user} {_ON_EACH_AGENT} --requirements {wheel}"
        options += f" --python-version {OWN_PYTHON}"  # The agents cannot download another one.
        self._workstation.run(user, f"trimast submit --wait {options} -- {program}")
        output = self._workstation.run(user, f"trimast logs tiny-{user}")
        assert output == "0.7\n" * AGENTS, output

    def _wait_for_versions(self, *, upgraded: int) -> None:
        """Wait until all masters and agents work, and that many of them run this release."""

        def is_complete() -> bool:
            status = self._workstation.status()
            versions: dict[str, int] = status["versions"]
            new = sum(count for build, count in versions.items() if build.startswith(VERSION))
            are_all_present = sum(versions.values()) == len(MASTERS) + AGENTS
            return are_all_present and new == upgraded and status["failure_tolerance"] == 1

        is_reached = eventually(is_complete, 120, every_s=1, retry_on=(KeyError, ValueError))
        assert is_reached, self._workstation.run(ADMIN, "trimast status 2>&1 || true")

    def _report(self, step: str) -> None:
        print(f"{time.strftime('%X')} {step}: {self._workload.summary()}", flush=True)
