"""The leader is the only node of the group, and each epoch has its own."""

from trimast.mesos.zookeeper.nodes import GROUP, Nodes, nodes_for


def test_each_leader_has_a_node_of_its_own() -> None:
    nodes = nodes_for(7, b"{}")
    assert nodes.children(GROUP) == ["json.info_0000000007"]
    assert nodes.data[f"{GROUP}/json.info_0000000007"] == b"{}"
    assert nodes.children(f"{GROUP}/json.info_0000000007") == []


def test_the_root_has_the_group_also_before_there_is_a_leader() -> None:
    assert Nodes().children("/") == nodes_for(7, b"{}").children("/") == ["mesos"]
    assert Nodes().children(GROUP) == []
