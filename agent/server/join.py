"""Gets the certificate of a new agent with a join token."""

import asyncio
from pathlib import Path
from typing import Final

import structlog
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from trimast.agent.config import AgentConfig
from trimast.agent.core.records import AgentRegistered
from trimast.agent.server.journal import read_journal
from trimast.auth.identity_directory import CERTIFICATE_FILE, TlsFilesRefused, write_identity
from trimast.model.join_token import BadToken, JoinToken, parse_token
from trimast.net.client.enrollment import CannotEnroll, Enrolled, join, load_or_create_key
from trimast.process.text_files import read_file

log = structlog.get_logger()

RETRY_S: Final = 2.0


async def join_if_new(config: AgentConfig, journal: Path) -> None:
    """Obtain a certificate if the agent has none, retrying until the masters are reachable.

    Args:
        journal: The agent's journal. If it has an agent id, the certificate is issued for that id.

    Raises JournalUnusable, TlsFilesRefused.
    """
    directory = config.identity
    if directory is None or not config.join or (directory / CERTIFICATE_FILE).exists():
        return
    try:
        token = parse_token(_read_token(config.join))
    except (BadToken, OSError) as error:
        raise TlsFilesRefused(f"join: {error}") from error
    enrolled = await _join(token, load_or_create_key(directory), _read_agent_id(journal))
    write_identity(
        directory,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        names=enrolled.names,
        masters=enrolled.masters,
    )
    log.info("joined", masters=", ".join(enrolled.masters))


async def _join(token: JoinToken, key: EllipticCurvePrivateKey, name: str) -> Enrolled:
    while True:
        try:
            return await join(token, key, name=name)
        except CannotEnroll as error:
            log.warning("waiting_to_join", reason=str(error))
            await asyncio.sleep(RETRY_S)


def _read_agent_id(journal: Path) -> str:
    """Return the agent id in the journal, or "" for a new agent."""
    ids = [
        record.agent_id for record in read_journal(journal) if isinstance(record, AgentRegistered)
    ]
    if not ids:
        return ""
    return ids[-1]


def _read_token(token_or_file: str) -> str:
    if "@" in token_or_file:
        return token_or_file
    return read_file(token_or_file)
