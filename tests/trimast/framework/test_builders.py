"""Tasks as frameworks describe them."""

from trimast.framework import Resources, command_task, ports_in
from trimast.model.ports import as_resources


def test_a_command_finds_the_ports_of_its_task() -> None:
    offered = Resources.of({"cpus": 1000}, {"ports": [(31_000, 31_005)]})
    task = command_task("t", "serve", ports=ports_in(offered)[:2], environment={"PORT1": "mine"})
    assert task.resources.covers(as_resources([31_000, 31_001]))
    assert not task.resources.covers(as_resources([31_002]))
    assert dict(task.command.environment) == {"PORT": "31000", "PORT1": "mine"}
