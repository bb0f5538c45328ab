"""Resources in the JSON of the endpoints before the v1 API."""

from trimast.edge.mesos.flat_resources import (
    flat_resources,
    reserved_by_role,
    reserved_documents,
    resource_documents,
    unreserved_resources,
)
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resources import Resources

VOLUME = Kind("disk", "db", "boss", volume=VolumeName("files", "data"))
MIXED = Resources.of(
    {"cpus": 1500, "cpus(db)": 500, VOLUME.text: 10_000},
    {"ports": [(31_000, 31_005), (31_010, 31_010)]},
    {"zones": ["b", "a"]},
)
NONE = {"cpus": 0.0, "gpus": 0.0, "mem": 0.0, "disk": 0.0}


def test_cpus_mem_disk_and_gpus_are_always_present() -> None:
    assert flat_resources(Resources()) == NONE
    assert flat_resources(MIXED) == {
        "cpus": 2.0,
        "gpus": 0.0,
        "mem": 0.0,
        "disk": 10.0,
        "ports": "[31000-31005, 31010-31010]",
        "zones": "{a, b}",
    }


def test_reserved_resources_are_shown_by_role() -> None:
    assert reserved_by_role(MIXED) == {"db": {**NONE, "cpus": 0.5, "disk": 10.0}}
    assert unreserved_resources(MIXED) == {
        **NONE,
        "cpus": 1.5,
        "ports": "[31000-31005, 31010-31010]",
        "zones": "{a, b}",
    }


def test_the_full_form_describes_volumes() -> None:
    rows = resource_documents(MIXED)
    assert rows[0] == {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.5}, "role": "*"}
    reserved = reserved_documents(MIXED)
    assert list(reserved) == ["db"]
    [volume] = [row for row in reserved["db"] if "disk" in row]
    assert volume["reservations"] == [{"type": "DYNAMIC", "role": "db", "principal": "boss"}]
    assert volume["disk"] == {
        "persistence": {"id": "files", "principal": "boss"},
        "volume": {"mode": "RW", "container_path": "data"},
    }


def test_the_full_form_has_the_labels_that_are_needed_to_unreserve() -> None:
    [row] = resource_documents(Resources.of({Kind("cpus", "db", labels=(("k", "v"),)).text: 500}))
    labels = {"labels": [{"key": "k", "value": "v"}]}
    assert row["reservation"] == {"labels": labels}
    assert row["reservations"] == [{"type": "DYNAMIC", "role": "db", "labels": labels}]
