"""A registry with users of several levels."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, FRAMEWORK_INFO
from tests.harness.registry.access_commands import FOUND
from trimast.master.registry.apply import apply
from trimast.master.registry.auth import GrantAccess
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.frameworks import AdmitFramework
from trimast.master.registry.jobs.submission import SubmitJob
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.access import Grant, Level
from trimast.model.ids import JobName
from trimast.model.jobs.parser import job_from_fields

JOB = JobName("deploy")
SERVICE = job_from_fields({"name": JOB, "command": "serve", "service": True})


class Cluster:
    """A registry with the developers carl and dora, and the operator olga.

    carl owns a job and a framework.
    """

    def __init__(self, *, has_authority: bool = True) -> None:
        self.state = RegistryState()
        self._index = 0
        if has_authority:
            self.decide(FOUND)
            for name, level in (
                ("carl", Level.DEVELOPER),
                ("dora", Level.DEVELOPER),
                ("olga", Level.OPERATOR),
            ):
                self.decide(GrantAccess(name, Grant(level)))
        self.decide(SubmitJob(SERVICE), "carl")
        self.decide(AdmitFramework(FRAMEWORK, replace(FRAMEWORK_INFO, principal="carl")))

    def decide(self, command: Command, by: str = "", *, is_enrolled: bool = True) -> Outcome:
        self._index += 1
        entry = Entry(0, 1_000, command, by, is_enrolled=bool(by) and is_enrolled)
        return apply(self.state, self._index, entry)
