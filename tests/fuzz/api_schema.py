"""Sends a real cluster the requests that schemathesis derives from the OpenAPI document.

    python -m tests.fuzz.api_schema [EXAMPLES]

The run fails if a master responds with 500, or with anything that the document does not describe.
"""

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.harness.cluster.local_cluster import stop_cluster
from trimast.jobs import submit
from trimast.local.lifecycle import bring_up

SCHEMATHESIS: Final = "schemathesis==4.32.5"
CHECKS: Final = (
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
)
SETTINGS: Final = """
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", 503]

[parameters]
"query.wait_ms" = 1
"""
"""503 is a documented refusal. Blocking queries return at once."""
KNOWN_OBJECTS: Final = """
"path.name" = "sleeper"
"path.number" = "0"
"path.framework_id" = "jobs"
"path.task_id" = "sleeper.0.0"
"path.agent_id" = "{agent_id}"
"""


def run(directory: Path, examples: str, *, has_work: bool) -> int:
    """Test a cluster with a running job, or one without agents, where no random command runs."""
    cluster = asyncio.run(bring_up(directory / "cluster", masters=1, agents=int(has_work)))
    try:
        settings, excluded = SETTINGS, "kill_leader|begin_drill|start_drill"
        if has_work:
            masters = tuple(cluster.master_addresses)
            submit(["sleep", "3600"], name="sleeper", service=True, masters=masters)
            settings += KNOWN_OBJECTS.format(agent_id=cluster.agents[0].agent_id)
            excluded += "|submit_job|forget_job|forget_jobs"
        (directory / "schemathesis.toml").write_text(settings)
        command = [
            *(sys.executable, "-m", "uv", "tool", "run", "--system-certs", SCHEMATHESIS, "run"),
            f"http://{cluster.masters[0].http}/openapi.json",
            f"--checks={','.join(CHECKS)}",
            f"--exclude-operation-id-regex={excluded}",
            f"--max-examples={examples}",
        ]
        return subprocess.run(command, cwd=directory, check=False).returncode
    finally:
        stop_cluster(directory / "cluster")


def main(examples: str = "30") -> int:
    codes = []
    for has_work in (False, True):
        with tempfile.TemporaryDirectory() as name:
            codes.append(run(Path(name), examples, has_work=has_work))
    return max(codes)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
