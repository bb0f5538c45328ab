"""The environment variables that executors of Mesos expect."""

from agent.held.executor import Executor
from agent.state import AgentState

RECOVERY_TIMEOUT = "15mins"
"""How long an executor should try to reconnect to its agent."""
SUBSCRIPTION_BACKOFF_MAX = "2secs"


def executor_environment(state: AgentState, executor: Executor) -> tuple[tuple[str, str], ...]:
    """Return the variables that an executor gets in addition to those of every task."""
    metadata = executor.metadata
    variables = [
        ("MESOS_AGENT_ENDPOINT", state.endpoint),
        ("MESOS_SLAVE_PID", f"slave(1)@{state.endpoint}"),
        ("MESOS_FRAMEWORK_ID", executor.key.framework_id),
        ("MESOS_EXECUTOR_ID", executor.executor_id),
        ("MESOS_CHECKPOINT", "1" if metadata.framework.checkpoint else "0"),
        ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", duration_text(shutdown_grace_ms(state, executor))),
        ("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", metadata.token),
        ("MESOS_HTTP_COMMAND_EXECUTOR", "0"),
        ("LIBPROCESS_IP", state.endpoint.rpartition(":")[0]),
        ("LIBPROCESS_PORT", "0"),
    ]
    if metadata.framework.checkpoint:
        variables += [
            ("MESOS_RECOVERY_TIMEOUT", RECOVERY_TIMEOUT),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", SUBSCRIPTION_BACKOFF_MAX),
        ]
    return tuple(variables)


def shutdown_grace_ms(state: AgentState, executor: Executor) -> int:
    own_ms = executor.metadata.info.shutdown_grace_ms
    return state.rules.executor_shutdown_grace_ms if own_ms is None else own_ms


def duration_text(milliseconds: int) -> str:
    """Format a duration as Mesos does: a whole number of the largest possible unit."""
    for unit_ms, unit in (
        (86_400_000, "days"),
        (3_600_000, "hrs"),
        (60_000, "mins"),
        (1000, "secs"),
    ):
        if milliseconds and milliseconds % unit_ms == 0:
            return f"{milliseconds // unit_ms}{unit}"
    return f"{milliseconds}ms"
