"""The tree keeps its order and its bounds while items move."""

from random import Random

import pytest

from trimast.master.leader.scheduler.memory import need_tree
from trimast.master.leader.scheduler.memory.need_tree import END, Node, TreeSearch
from trimast.master.leader.scheduler.memory.needs import Need


def list_matches(tree: Node, ports: int) -> list[Node]:
    search = TreeSearch()
    leaves = []
    while search.next_key(tree) != END:
        if leaf := search.step(tree, lambda need, _user: need.ports <= ports):
            leaves.append(leaf)
            search.rule_out(leaf)
    return leaves


def test_a_search_finds_the_same_as_sorting_after_any_move(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(need_tree, "CHILDREN_MAX", 3)
    random = Random(0)
    tree = Node()
    lanes = [Node(prefix=(0,)) for _ in range(30)]
    for number, lane in enumerate(lanes):
        lane.insert(Node((number,), (Need(ports=number),)))
        tree.insert(lane)
    for _ in range(500):
        moved = random.choice(lanes)
        tree.move(moved, (moved.prefix[0] + random.randint(-3, 3),))
        ports = random.randrange(len(lanes))
        matching = sorted(lanes[: ports + 1], key=lambda lane: lane.key)
        assert list_matches(tree, ports) == [lane.children[0] for lane in matching]
