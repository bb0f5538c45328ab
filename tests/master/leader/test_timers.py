"""Periodic work of a leader that belongs to no other subject."""

from tests.harness.leader.led_cluster import LedCluster
from trimast.master.registry.versions import AdoptRules


def test_the_newest_rules_are_adopted_once_every_master_knows_them() -> None:
    cluster = LedCluster(holds_log=True)
    cluster.registry.rules_version = 1
    cluster.wait(5_500)
    adoptions = [held for held in cluster.held_back if held.entry.command == AdoptRules(2)]
    assert len(adoptions) == 2, "until they are adopted, they are proposed again"
    cluster.release_log()
    assert cluster.registry.rules_version == 2
    before = len(cluster.log)
    cluster.elect("m2")
    cluster.wait(11_000)
    assert not any(isinstance(each.command, AdoptRules) for each in cluster.log[before:])
