"""An agent whose machine has another address than its settings name."""

import socket
from dataclasses import replace
from pathlib import Path

from trimast.agent.config import AgentConfig
from trimast.agent.server.address import follow_address

LOST = "203.0.113.7"


def test_an_agent_follows_its_address_only_where_it_reaches_a_master(tmp_path: Path) -> None:
    with socket.socket() as master:
        master.bind(("127.0.0.1", 0))
        config = AgentConfig(
            masters=(f"127.0.0.1:{master.getsockname()[1]}",),
            work_dir=tmp_path,
            identity=tmp_path,
            http_host=LOST,
            hostname=LOST,
        )
        assert follow_address(config) == config

        master.listen()
        moved = replace(config, http_host="127.0.0.1", hostname="127.0.0.1")
        assert follow_address(config) == moved
        assert follow_address(replace(config, hostname="a1")) == replace(moved, hostname="a1")
        behind_nat = replace(config, http_host="0.0.0.0")
        assert follow_address(behind_nat) == behind_nat
        unprotected = replace(config, identity=None, open=True)
        assert follow_address(unprotected) == unprotected
