"""Explains to operators why a master was elected."""

from typing import Final

from trimast.replication.health import ElectionCause

_EXPLANATIONS: Final = {
    ElectionCause.STARTUP: "no master was leading at startup",
    ElectionCause.MEMBERS_CHANGED: "the set of masters changed",
    ElectionCause.CONNECTION_CLOSED: "the connection to {} closed, as after a crash",
    ElectionCause.HEARTBEAT_TIMEOUT: "the heartbeats of {} stopped",
    ElectionCause.NO_COMMITS: "{} could not commit",
    ElectionCause.QUORUM_LOST: "{} lost contact with the majority",
    ElectionCause.REQUESTED: "{} was asked to transfer its leadership",
    ElectionCause.SHUTDOWN: "{} was shutting down",
    ElectionCause.CLIENTS_PARTITIONED: "agents could not reach {}",
    ElectionCause.DISK_FULL: "the disk of {} was nearly full",
    ElectionCause.DISK_STALLED: "the disk of {} stalled",
    ElectionCause.DISK_SLOW: "the disk of {} was slow",
    ElectionCause.CPU_STARVED: "{} was starved of CPU time",
    ElectionCause.OUT_OF_FILES: "{} ran out of file descriptors",
    ElectionCause.LINKS_SLOW: "the network of {} was slow",
}


def explain_election(cause: ElectionCause, old_leader: str | None) -> str:
    """Return a clause such as "the disk of m1 stalled"."""
    return _EXPLANATIONS[cause].format(old_leader or "the previous leader")
