"""The shell completes commands, options and ids."""

import asyncio

import pytest

from tests.harness.clients.command import invoke


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_there_is_a_script_for_each_shell(shell: str) -> None:
    done = asyncio.run(invoke("completion", shell))
    assert done.code == 0
    assert f"_TRIMAST_COMPLETE={shell}_complete" in done.out


def completed(words: str) -> list[str]:
    variables = {
        "_TRIMAST_COMPLETE": "bash_complete",
        "COMP_WORDS": words,
        "COMP_CWORD": str(words.count(" ")),
        "TRIMAST_MASTERS": "127.0.0.1:1",
    }
    done = asyncio.run(invoke(**variables))
    assert done.err == ""
    return [line.partition(",")[2] for line in done.out.splitlines() if line]


def test_commands_and_options_are_completed() -> None:
    assert completed("trimast kill-l") == ["kill-leader"]
    assert completed("trimast submit --max-pa") == ["--max-parallel"]


def test_subcommands_for_masters_and_agents_are_completed() -> None:
    assert completed("trimast master re") == ["remove", "replace"]
    assert completed("trimast agent r") == ["release-brake", "remove", "reset", "run"]
    assert completed("trimast agent drain ") == []


def test_without_a_cluster_no_ids_are_offered() -> None:
    assert completed("trimast job show ") == []
