"""Runs the steps of a Snakemake workflow as jobs: `snakemake --executor trimast`."""

from dataclasses import dataclass, field
from typing import Any

try:
    from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase
except ImportError as error:
    raise ImportError(
        "the Snakemake plugin needs an extra: pip install 'trimast[snakemake]'"
    ) from error

from trimast.snakemake.executor import Executor

__all__ = ["Executor", "ExecutorSettings", "common_settings"]

common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=False,
    pass_envvar_declarations_to_cmd=False,
    auto_deploy_default_storage_provider=False,
)


def _option(description: str) -> Any:
    return field(default=None, metadata={"help": description})


@dataclass
class ExecutorSettings(ExecutorSettingsBase):  # type: ignore[misc]
    """The options `--trimast-NAME`. A rule overrides the first four with `trimast_NAME`."""

    role: str = _option("Role whose share of the cluster the steps use.")
    constraints: str = _option("Constraints on agents, separated by spaces: 'rack=r1 ssd'.")
    priority: int = _option("Priority of the steps within their role, from -100 to 100.")
    user: str = _option("Unix user that runs the steps. The agents must allow this user.")
    ignore_resources: str = _option("Resources that request nothing, separated by spaces.")
    requirements: str = _option("Packages of all steps, separated by spaces: 'uv.lock', 'none'.")
    project: str = _option("Directory of the project whose packages all steps get.")
