"""Applies commands to a registry in order."""

from collections import Counter

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, FRAMEWORK_INFO, a_task
from trimast.master.registry.agents import AdmitAgent
from trimast.master.registry.apply import apply
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks import AdmitFramework
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.state import RegistryState
from trimast.master.registry.tasks import LaunchTask
from trimast.model.ids import MasterId


class Story:
    """Applies commands of one epoch in order."""

    def __init__(self) -> None:
        self.state = RegistryState()
        self.index = 0
        self.decide(BeginEpoch(MasterId("m1")))

    def decide(self, command: Command, *, epoch: int | None = None, at_ms: int = 7) -> Outcome:
        self.index += 1
        epoch = self.state.epoch if epoch is None else epoch
        outcome = apply(self.state, self.index, Entry(epoch, at_ms, command))
        states = Counter(map(self.state.state_of, self.state.tasks.values()))
        assert self.state.tasks_by_state() == states
        return outcome


def a_story_with_a_task() -> Story:
    story = Story()
    story.decide(AdmitAgent(AGENT, AGENT_INFO))
    story.decide(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))
    story.decide(LaunchTask(FRAMEWORK, a_task()))
    return story
