"""The exchange of files between nodes, against one directory that all of them share."""

import os
import shutil
import stat
from collections.abc import Callable
from contextlib import suppress
from itertools import permutations
from pathlib import Path
from random import Random

import pytest

from trimast.agent.runtime.node_files import BLOCK_BYTES, STATE, ExchangeFailed, NodeFiles, Receiver
from trimast.agent.sandbox.contents import record_input

NAMES = ("a", "b", "c", "d/a", "d/b", "e/a")
Action = Callable[[Path], object]


class Nodes:
    """Three sandboxes with the input `a`."""

    def __init__(self, root: Path, resumed: str = "") -> None:
        self.paths = [root / str(number) for number in range(3)]
        self.files: list[NodeFiles] = []
        for number, path in enumerate(self.paths):
            (path / STATE).mkdir(parents=True)
            (path / "a").write_text("input")
            record_input(path)
            if resumed and not number:
                (path / resumed).write_text("resumed")
            self.files.append(NodeFiles(path, [0] if number else [1, 2], ["ckpt"]))
            self.files[-1].begin(is_first=not number)

    def move(self, source: int, target: int) -> None:
        self.files[source].scan()
        receiver = Receiver(self.files[target], source)
        for block in self.files[source].pack(target):
            receiver.feed(block[:3])
            receiver.feed(block[3:])
        receiver.finish()

    def step(self, actions: dict[int, Action]) -> None:
        others = [node for node in actions if node]
        for node in others:
            self.move(0, node)
        for node, action in actions.items():
            action(self.paths[node])
        for node in others:
            self.move(node, 0)


def read_tree(root: Path) -> dict[str, object]:
    tree: dict[str, object] = {}
    for path in root.rglob("*"):
        mode = path.lstat().st_mode
        contents = path.read_bytes() if stat.S_ISREG(mode) else None
        tree[str(path.relative_to(root))] = os.readlink(path) if path.is_symlink() else contents
    tree.pop(STATE, None)
    return tree


def append(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


def draw_action(random: Random, shared: Path) -> tuple[Action, set[str]]:
    """Return an action that is valid now, and the names at the top that it uses."""
    name, other = random.sample(NAMES, 2)
    text = random.choice("xy") * 5
    top = name[0]

    def write(root: Path) -> None:
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
        os.utime(root / name, (1, 1))

    def replace(root: Path) -> None:
        (root / name).unlink()
        write(root)

    choices: list[tuple[Action, set[str]]] = [(write, {top})]
    if (shared / name).exists():
        choices += [
            (replace, {top}),
            (lambda root: append(root / name, text), {top}),
            (lambda root: (root / name).unlink(), {top}),
        ]
        if (shared / other).parent.exists():
            choices += [(lambda root: (root / name).rename(root / other), {top, other[0]})] * 2
    if (shared / "d").exists():
        choices.append((lambda root: shutil.rmtree(root / "d"), {"d"}))
        if not (shared / "e").exists():
            choices.append((lambda root: (root / "d").rename(root / "e"), {"d", "e"}))
    return random.choice(choices)


def run_in_each_order(shared: Path, actions: list[Action]) -> list[dict[str, object]]:
    """Return what a shared directory can have after concurrent actions, some of which may fail."""
    outcomes = []
    for order in permutations(actions):
        trial = shutil.copytree(shared, shared.with_name("trial"))
        for action in order:
            with suppress(OSError):
                action(trial)
        outcomes.append(read_tree(trial))
        shutil.rmtree(trial)
    return outcomes


@pytest.mark.parametrize("seed", range(20))
def test_a_job_ends_with_the_files_of_a_shared_directory_or_fails(
    tmp_path: Path, seed: int
) -> None:
    random = Random(seed)
    nodes = Nodes(tmp_path)
    shared = tmp_path / "shared"
    for _ in range(15):
        shutil.rmtree(shared, ignore_errors=True)
        shutil.copytree(nodes.paths[0], shared)
        chosen = random.sample(range(3), random.choice((1, 1, 2, 3)))
        drawn = [draw_action(random, shared) for _ in chosen]
        actions = [action for action, _ in drawn]
        used = [name for _, names in drawn for name in names]
        # A rename reads a file, and files are not shared during a step.
        if any(len(names) > 1 and sum(map(used.count, names)) > 2 for _, names in drawn):
            continue
        outcomes = run_in_each_order(shared, actions)
        try:
            nodes.step(dict(zip(chosen, actions, strict=True)))
        except ExchangeFailed:
            assert len(set(used)) < len(used)
            return
        assert read_tree(nodes.paths[0]) in outcomes
    nodes.step({1: read_tree, 2: read_tree})
    assert read_tree(nodes.paths[1]) == read_tree(nodes.paths[2]) == read_tree(nodes.paths[0])


@pytest.mark.parametrize("writers", [(0, 1), (1, 2)])
@pytest.mark.parametrize("name", ["a", "count"])
def test_equal_appends_to_an_existing_file_fail(
    tmp_path: Path, name: str, writers: tuple[int, int]
) -> None:
    nodes = Nodes(tmp_path)
    (nodes.paths[0] / "count").touch()
    with pytest.raises(ExchangeFailed, match=f"several nodes have written {name}"):
        nodes.step(dict.fromkeys(writers, lambda root: append(root / name, "ok\n")))
    assert (nodes.paths[0] / f"{name}.node{writers[1]}").exists()


def test_all_nodes_can_overwrite_a_file_with_the_same_longer_text(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.step(dict.fromkeys(range(3), lambda root: (root / "settings").write_text("first")))
    nodes.step(dict.fromkeys(range(3), lambda root: (root / "settings").write_text("the second")))
    assert (nodes.paths[0] / "settings").read_text() == "the second"


def test_equal_files_with_different_permissions_fail(tmp_path: Path) -> None:
    with pytest.raises(ExchangeFailed, match="several nodes have written run"):
        Nodes(tmp_path).step(
            {0: lambda root: (root / "run").touch(), 1: lambda root: (root / "run").touch(0o700)}
        )


def test_a_file_that_the_script_holds_open_gets_all_lines(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    with (nodes.paths[0] / "log").open("a", buffering=1) as log:
        log.write("before\n")
        nodes.step({1: lambda root: append(root / "log", "step\n")})
        log.write("after\n")
    assert (nodes.paths[0] / "log").read_text() == "before\nstep\nafter\n"


def test_kinds_modes_and_large_files_arrive_but_not_the_paths_of_one_node(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, resumed="rows")
    data = Random(0).randbytes(2 * BLOCK_BYTES + 1)

    def write(root: Path) -> None:
        (root / "a").unlink()
        (root / "a").mkdir()
        (root / "a" / os.fsdecode(b"large\n\xff")).write_bytes(data)
        (root / "a").chmod(0o500)
        (root / "link").symlink_to("/nowhere")
        for name in ("ckpt", "stdout", "__pycache__"):
            (root / name).touch()

    nodes.step({1: write})
    nodes.step({2: read_tree})
    expected = {"a": None, "a/large\n\udcff": data, "link": "/nowhere", "rows": b"resumed"}
    assert read_tree(nodes.paths[2]) == expected
    assert stat.S_IMODE((nodes.paths[2] / "a").stat().st_mode) == 0o500
    for path in nodes.paths:
        (path / "a").chmod(0o700)


def test_nothing_is_written_through_a_link(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    outside = tmp_path / "outside"
    outside.mkdir()
    nodes.step({0: lambda root: (root / "d").mkdir()})

    def relink(root: Path) -> None:
        (root / "d").rmdir()
        (root / "d").symlink_to(outside)

    with pytest.raises(ExchangeFailed, match="has removed d/new"):
        nodes.step({0: relink, 1: lambda root: (root / "d/new").touch()})
    assert not any(outside.iterdir())


def test_an_interrupted_transfer_fails(tmp_path: Path) -> None:
    with pytest.raises(ExchangeFailed, match="interrupted"):
        Receiver(Nodes(tmp_path).files[0], 1).finish()
