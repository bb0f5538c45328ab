"""The share, the offers and the filters of one framework."""

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from trimast.master.leader.events import OffersDeclined
from trimast.master.registry.state import RegistryState
from trimast.master.views.frameworks.details import (
    FrameworkDetails,
    HeldOffer,
    ReservationRow,
    VolumeRow,
    framework_details,
    reservation_rows,
    volume_rows,
)
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.disk_use import DiskUse
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resources import Resources


def details(cluster: LedCluster) -> FrameworkDetails:
    record = cluster.registry.frameworks[FRAMEWORK]
    return framework_details(cluster.leader.state, record, cluster.now_ms)


def test_tasks_and_offers_count_as_its_share() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    assert details(cluster).share_milli == 500
    cluster.next_offer()
    shown = details(cluster)
    assert (shown.share_milli, shown.offers_count, shown.framework.tasks) == (1000, 1, 1)
    [held] = shown.offers
    timeout_ms = cluster.settings.offer_timeout_ms
    assert (held.agent_id, held.resources) == (AGENT, "cpus:1;mem:512")
    assert timeout_ms - 30 <= held.left_ms <= timeout_ms


def test_filters_have_the_time_left() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=5_000))
    cluster.now_ms += 2_000
    shown = details(cluster)
    assert (shown.offers, shown.filters_count) == ([], 1)
    assert shown.filters == [HeldOffer(AGENT, "cpus:2;mem:1024", 3_000)]


def test_reservations_are_shown_by_role_and_volumes_one_by_one() -> None:
    disk = Kind("disk", role="db", volume=VolumeName("files", "data")).text
    registry = RegistryState(
        reserved={
            AGENT: Resources.of(
                {disk: 64_000, "cpus(db)": 1_000, "cpus(web,ops)": 500},
                {"ports(web)": [(80, 81)]},
            )
        },
        volumes={
            AGENT: (
                VolumeRecord(HeldVolume("db", "files", 3)),
                VolumeRecord(HeldVolume("db", "old", 2), is_doomed=True),
            )
        },
    )
    assert reservation_rows(registry, AGENT) == [
        ReservationRow("db", "cpus:1"),
        ReservationRow("web", "cpus:0.5;ports:[80-81]"),
    ]
    assert volume_rows(registry, AGENT, DiskUse()) == [
        VolumeRow("files", "db", 64_000, "kept"),
        VolumeRow("old", "db", 0, "removing"),
    ]


def test_most_agents_have_neither() -> None:
    registry = RegistryState()
    assert (reservation_rows(registry, AGENT), volume_rows(registry, AGENT, DiskUse())) == ([], [])
