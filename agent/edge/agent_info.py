"""Describes this agent and its machine for the masters."""

from agent.config import AgentConfig
from agent.edge import machine
from agent.edge.agent_rules import gpus_of
from agent.edge.work_dir import WorkDir
from agent.launcher.proc_stat import boot_id
from trimast.model.agent import AgentInfo
from trimast.model.attributes import attributes_from_text
from trimast.model.resources_text import resources_from_text
from trimast.model.version import VERSION


def build_agent_info(config: AgentConfig, work_dir: WorkDir) -> AgentInfo:
    gpus = len(gpus_of(config))
    if config.resources:
        resources = resources_from_text(config.resources)
    else:
        found = machine.detect_resources(work_dir.path, config.agents_on_machine)
        more = f"ports:[{config.ports}]" + (f";gpus:{gpus}" if gpus else "")
        resources = found + resources_from_text(more)
    return AgentInfo(
        hostname=config.hostname or machine.hostname(),
        http_port=config.http_port,
        resources=resources,
        attributes=attributes_from_text(config.attributes),
        boot_id=boot_id(),
        version=VERSION,
    )
