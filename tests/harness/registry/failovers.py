"""The report of a failover that has just begun."""

from trimast.master.registry.cluster.failovers import Reconnections, RecordFailover
from trimast.model.ids import MasterId

BEGUN = RecordFailover(
    epoch=2,
    old_leader=MasterId("m1"),
    new_leader=MasterId("m2"),
    is_handover=False,
    began_at_ms=0,
    candidate_ms=20,
    elected_ms=30,
    committed_ms=60,
    first_offer_ms=None,
    agents=Reconnections(0),
    frameworks=Reconnections(0),
    tasks=1,
)
