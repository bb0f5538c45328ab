"""`python -m trimast.agent`: runs an agent until it is asked to stop."""

import trimast.process.server_start  # noqa: F401

# isort: split
import asyncio
import gc
import sys
from typing import Final

from trimast.agent.assembly.agent import run_agent
from trimast.agent.config import OPTION_GROUPS, AgentConfig
from trimast.agent.server.address import follow_address
from trimast.auth.argv_tokens import hide_tokens
from trimast.process.logs import set_up_logs
from trimast.process.settings import settings_command
from trimast.process.system_calls import share_one_heap

NEW_OBJECTS_MAX: Final = 10_000
"""The number of new objects that triggers a garbage collection."""


def run(config: AgentConfig) -> None:
    hide_tokens()
    share_one_heap()
    set_up_logs(config.log_level, config.log_json)
    config = follow_address(config)
    # Objects of short tasks are freed before a collection runs, and startup objects are never
    # scanned.
    gc.freeze()
    gc.set_threshold(NEW_OBJECTS_MAX)
    sys.exit(asyncio.run(run_agent(config)))


main = settings_command(
    AgentConfig,
    run,
    name="agent",
    about="Run tasks on this machine for the masters of a cluster.",
    option_groups=OPTION_GROUPS,
)

if __name__ == "__main__":
    main(prog_name="trimast agent run")
