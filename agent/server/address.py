"""Finds the new address of a machine that has lost the address in its agent's settings."""

import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

import structlog

from trimast.agent.config import AgentConfig
from trimast.auth.identity_directory import masters_in
from trimast.model.addresses import address_in, split_host_port
from trimast.net.server.listener import is_foreign_address

log = structlog.get_logger()

CONNECT_TIMEOUT_S: Final = 2.0


def follow_address(config: AgentConfig) -> AgentConfig:
    """Return the settings with the address from which this machine now reaches a master.

    Settings with which the agent can listen stay as they are. So do those of an agent without a
    certificate, which only its choice of a network protects. This blocks.
    """
    old_host = config.http_host
    if config.identity is None or address_in(old_host) is None or not is_foreign_address(old_host):
        return config
    latest_masters = [master["grpc"] for master in masters_in(config.identity).values()]
    host = _find_source_address(dict.fromkeys([*latest_masters, *config.masters]))
    if host is None:
        return config  # The start fails, and is repeated.
    log.warning("address_changed", old=old_host, new=host)
    hostname = host if config.hostname == old_host else config.hostname
    return replace(config, http_host=host, hostname=hostname)


def _find_source_address(masters: Iterable[str]) -> str | None:
    # A route is not enough: until the cluster's network is up, the default route would match.
    for master in masters:
        with suppress(OSError):
            connection = socket.create_connection(split_host_port(master), CONNECT_TIMEOUT_S)
            with connection:
                return str(connection.getsockname()[0])
    return None
