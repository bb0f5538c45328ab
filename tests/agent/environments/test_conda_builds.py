"""Builds of conda environments, with the real rattler and a channel in a directory."""

import asyncio
import os

from tests.harness.agent.build_node import BuildNode, start_build_node
from tests.harness.clients.conda_channels import PLACEHOLDER, publish_conda
from trimast.jobs.environments.conda.packages import CondaPackages

GREET = {
    "bin/greet": f"#!/bin/sh\ncat {PLACEHOLDER}/linked; echo $GREETING $DECLARED\n",
    "bin/.greet-post-link.sh": "id -u > $PREFIX/linked\n",
    "etc/conda/activate.d/greet.sh": "echo noise; export GREETING=hello\n",
}


def describe(node: BuildNode, name: str, files: dict[str, str], *depends: str) -> bytes:
    record = publish_conda(node.root / "channel", name, "1", *depends, files=files)
    return CondaPackages([record], {"DECLARED": "there"}).pack()


def test_a_conda_environment_is_built_once_as_the_user_and_activated() -> None:
    async def main() -> None:
        async with start_build_node() as node:
            conda = describe(node, "greet", GREET)
            command = "id -u; greet; stat -c %h $CONDA_PREFIX/etc/conda/activate.d/greet.sh"
            for _ in range(2):
                output = await node.finish(node.start(command, conda=conda))
                uid, *rest = output.splitlines()
                assert rest == [uid, "hello there", "1"], output
            assert node.count_builds("built") == 1
            if os.geteuid() == 0:
                key = node.start("touch $CONDA_PREFIX/linked", conda=conda)
                assert "Read-only" in await node.finish(key)

            conda = describe(node, "broken", {"bin/.broken-post-link.sh": "exit 1"})
            assert "script of broken has failed" in await node.finish(node.start(conda=conda))
            conda = describe(node, "modern", {}, "__glibc >=99")
            assert "CONDA_OVERRIDE_GLIBC" in await node.finish(node.start(conda=conda))

    asyncio.run(main())
