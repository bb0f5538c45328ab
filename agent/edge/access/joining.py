"""Gets the certificate of a new agent with a join token."""

import asyncio
from pathlib import Path
from typing import Final

import structlog
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from agent.checkpoints.records import AgentRegistered
from agent.config import AgentConfig
from agent.edge.checkpoint_files import read_journal
from trimast.edge.tls.enrolling import CannotEnroll, Enrolled, join, load_or_create_key
from trimast.edge.tls.files import CERTIFICATE_FILE, TlsFilesRefused
from trimast.edge.tls.identity_folder import write_identity
from trimast.model.join_token import BadToken, JoinToken, parse_token

log = structlog.get_logger()

RETRY_S: Final = 2.0


async def join_if_new(config: AgentConfig, journal: Path) -> None:
    """Waits until the masters of a new cluster run.

    Args:
        journal: of this agent. If it has an id already, the certificate is for that.

    Raises:
        CheckpointsUnusable, TlsFilesRefused
    """
    folder = config.identity
    if folder is None or not config.join or (folder / CERTIFICATE_FILE).exists():
        return
    try:
        token = parse_token(_text(config.join))
    except (BadToken, OSError) as error:
        raise TlsFilesRefused(f"join: {error}") from error
    enrolled = await _join(token, load_or_create_key(folder), _id_in(journal))
    write_identity(
        folder,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        masters=enrolled.masters,
    )
    log.info("joined", masters=", ".join(enrolled.masters))


async def _join(token: JoinToken, key: EllipticCurvePrivateKey, name: str) -> Enrolled:
    while True:
        try:
            return await join(token, key, name=name)
        except CannotEnroll as error:
            log.warning("waiting_to_join", why=str(error))
            await asyncio.sleep(RETRY_S)


def _id_in(journal: Path) -> str:
    """Empty for a new agent."""
    ids = [each.agent_id for each in read_journal(journal) if isinstance(each, AgentRegistered)]
    return ids[-1] if ids else ""


def _text(token_or_file: str) -> str:
    is_file = "@" not in token_or_file
    return Path(token_or_file).read_text(encoding="ascii") if is_file else token_or_file
