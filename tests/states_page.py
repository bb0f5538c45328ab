"""Generates `docs/reference/states.md` from the code's rules: `python -m tests.states_page`."""

from pathlib import Path
from typing import Final

from trimast.master.leader.liveness.states import TRANSITIONS, Condition
from trimast.master.registry.cluster.agent_lifecycle import LIFECYCLE, AgentPhase
from trimast.master.registry.jobs.attempts import EndReason
from trimast.master.registry.jobs.lifecycle import (
    LOSSES_MAX,
    AttemptOutcome,
    FinishedAttempt,
    Result,
    next_step,
)
from trimast.master.registry.jobs.records import Instance, StopReason
from trimast.model.ids import AgentId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.task_lifecycle import NEXT_STATES, TERMINAL_STATES, TaskState

PAGE: Final = Path(__file__).parent.parent / "docs" / "reference" / "states.md"

_BATCH: Final = job_from_fields({"name": "j", "command": ["x"], "retries": 1})
_SERVICE: Final = job_from_fields({"name": "j", "command": ["x"], "service": True})
_ENDS: Final = {
    AttemptOutcome.SUCCEEDED: "It exited with code 0",
    AttemptOutcome.FAILED: "It failed",
    AttemptOutcome.KILLED: "A user killed its task",
    AttemptOutcome.LOST: "It did not start, or its agent was lost",
    AttemptOutcome.INVALID: "The agent refused the task as invalid",
}
_PHASES: Final = {
    AgentPhase.ACTIVE: "It is in service",
    AgentPhase.DRAINING: "An operator moves its work away",
    AgentPhase.STOPPING: "It has announced its exit, and terminates its tasks",
    AgentPhase.STOPPED: "It has exited as announced",
    AgentPhase.UNREACHABLE: "It has not responded in time; its tasks may still run",
    AgentPhase.REPLACED: "A new agent has [taken its place](agents.md#replaced-agents)",
    AgentPhase.STRANDED: "A new agent has taken its place, but lacks its data",
    AgentPhase.RETIRED: "It was drained, and has been switched off",
    AgentPhase.GONE: "It was removed, and is about to be forgotten",
}


def states_page() -> str:
    return f"""# States of tasks, instances and agents

This page is the reference of state transitions, for users and for developers of frameworks.

<!-- Generated from the code. To update this page, run `python -m tests.states_page`. -->

## Tasks

A task can make only the following transitions. Every other change of state is ignored.

```mermaid
stateDiagram-v2
    [*] --> STAGING
{_task_arrows()}
    terminal --> [*]
```

- **STAGING**: The launch is committed, and was sent to the agent.
- **STARTING**: The agent is preparing the task.
- **RUNNING**: The task runs. This state is reported again when a health check has a new result.
- **KILLING**: The task was asked to stop. It can no longer become FINISHED.
- **UNREACHABLE**: The agent is not connected. When it returns, it reports the actual state.
- **terminal**: The task is in one of the following states, which it never leaves:
  {_terminal_states()}.

Custom executors may report STARTING, RUNNING and KILLING in any order.

## Instances of jobs

Each attempt to run an instance is a task. When that task terminates, the next step depends on the
cause and on the kind of job. For example, a batch job with `--retries 1` fails at its second
failure, while a service is restarted.

| the attempt | batch job with one retry | service |
| --- | --- | --- |
{_instance_rows()}

An invalid task also affects the whole job; see
[what happens when an instance ends](jobs.md#what-happens-when-an-instance-ends).

## Agents

The phase of an agent decides whether it gets new tasks, whether service discovery lists its
instances, whether its silence can count for [the brake](agents.md#the-brake), and whether
`trimast status` reports a problem if it does not work.

| phase | meaning | new tasks | discovery | brake | reported |
| --- | --- | --- | --- | --- | --- |
{_agent_rows()}

An agent that returns is active again, or draining if it was drained. `trimast agents` shows
replaced, stranded, retired and gone agents as `unreachable`.
It also shows what only the leader knows: that an agent is
`disconnected`, or has a condition. Such an agent gets no new tasks in any phase.

### Connections

The leader tracks the handshake of each agent. A new leader begins with `AWAITED`, or with
`DISCONNECTED` for an agent that is new or unreachable.

```mermaid
stateDiagram-v2
    [*] --> AWAITED
    [*] --> DISCONNECTED
{_connection_arrows()}
```

An agent works while it is `READY` or in `STANDBY`, and is not stalled. At all other times it has an
outage, from whose start `lost_after` counts. Reconnections, rejections and restarts do not move
that start. A connected agent gets no new tasks while it has one of these conditions:
{", ".join(f"`{condition}`" for condition in Condition)}.
"""


def _connection_arrows() -> str:
    return "\n".join(
        f"    {connection.name} --> {following.name} : {trigger.replace('_', ' ')}"
        for (connection, trigger), following in TRANSITIONS.items()
    )


def _agent_rows() -> str:
    rows = []
    for phase in AgentPhase:
        cells = " | ".join("yes" if holds else "no" for holds in LIFECYCLE[phase])
        rows.append(f"| `{phase}` | {_PHASES[phase]} | {cells} |")
    return "\n".join(rows)


def _task_arrows() -> str:
    arrows = []
    for state, following in NEXT_STATES.items():
        live = [each for each in TaskState if each in following - TERMINAL_STATES]
        arrows += [f"    {state.name} --> {each.name}" for each in live]
        missing = [each.name for each in TaskState if each in TERMINAL_STATES - following]
        if following & TERMINAL_STATES:
            label = f" : not {', '.join(missing)}" if missing else ""
            arrows.append(f"    {state.name} --> terminal{label}")
    return "\n".join(arrows)


def _terminal_states() -> str:
    return ", ".join(each.name for each in TaskState if each in TERMINAL_STATES)


def _instance_rows() -> str:
    rows = [_row(text, Instance(0), end) for end, text in _ENDS.items()]
    again = Instance(0, failures=1)
    rows.insert(2, _row("It failed again", again, AttemptOutcome.FAILED))
    lost = AttemptOutcome.LOST
    unlucky = Instance(0, losses=LOSSES_MAX - 1)
    rows.append(_row(f"It lost {LOSSES_MAX} agents in a row", unlucky, lost, EndReason.LOST))
    rows.append(_row("Its machine was shut down", Instance(0), lost, EndReason.AGENT_STOPPED))
    moved = Instance(0, stopping=StopReason.DRAINED)
    return "\n".join(
        [*rows, _row("The masters stopped it to move it", moved, AttemptOutcome.KILLED)]
    )


def _row(
    text: str, instance: Instance, end: AttemptOutcome, reason: EndReason | None = None
) -> str:
    ended = FinishedAttempt(end, AgentId("a1"), ran_ms=10, at_ms=0, reason=reason)
    steps = [next_step(job, 0, instance, ended) for job in (_BATCH, _SERVICE)]
    return f"| {text} | {' | '.join(map(_step, steps))} |"


def _step(step: Instance | Result) -> str:
    if isinstance(step, Result):
        return f"**{step.name.lower()}**"
    later = "with backoff" if step.failures or step.losses else "after a second"
    when = later if step.not_before_ms else "at once"
    return f"starts again {when}{', on another agent if possible' if step.avoid else ''}"


if __name__ == "__main__":
    PAGE.write_text(states_page(), encoding="utf-8")
