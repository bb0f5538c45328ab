"""Jobs take values as users of Slurm and Docker write them."""

import re
from typing import Any

import pytest

from trimast.model.command import CommandInfo
from trimast.model.jobs.info import ITEM, JobInfo, options_of, run_info
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.secrets import to_variable


def job_with(**fields: Any) -> JobInfo:
    return job_from_fields({"name": "job", "command": ["echo", "{}"], **fields})


def command_of(job: JobInfo, number: int = 0) -> CommandInfo:
    return run_info(job, number, 0, job.run.template).command


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1h30m", 5_400),
        ("90:30", 5_430),
        ("2:00:00", 7_200),
        ("1-12", 129_600),
        ("1-12:30", 131_400),
        ("1-12:00:05", 129_605),
    ],
)
def test_a_time_limit_has_the_forms_of_slurm(text: str, seconds: int) -> None:
    assert job_with(time_limit=text).run.template.max_completion_ms == seconds * 1000


@pytest.mark.parametrize("text", ["16gb", "16G", "16GiB", "16 GB", "16384", "16777216k"])
def test_memory_has_a_unit_in_any_case(text: str) -> None:
    assert (
        job_with(memory=text).run.template.resources
        == job_with(memory=16_384).run.template.resources
    )


def test_gpus_are_a_resource() -> None:
    assert (
        job_with(gpus=2).run.template.resources
        == job_with(resources="gpus:2").run.template.resources
    )


def test_each_instance_of_an_array_sees_its_index() -> None:
    job = job_with(array="45,1-5:2,3%2", env={"SEED": "s{}"})
    assert (job.run.items, job.count, job.policy.max_parallel) == (("1", "3", "5", "45"), 4, 2)
    command = command_of(job, 3)
    variables = dict(command.environment)
    assert (command.arguments, variables["SEED"], variables[ITEM]) == (("echo", "45"), "s45", "45")


def test_braces_are_not_special_for_a_count_of_one() -> None:
    assert command_of(job_with(count=1)).arguments == ("echo", "{}")
    assert command_of(job_with(array="7")).arguments == ("echo", "7")


def test_output_files_are_relative_to_the_working_directory() -> None:
    job = job_with(array="7-8", cwd="/w/{}", output="%x_%3a.out", error="/e/%j%%")
    command = command_of(job)
    options = options_of(job, 0, job.run.template)
    assert (options.output, options.error) == ("/w/7/job_007.out", "/e/job_7%")
    assert command.arguments == ("/usr/bin/env", "-C", "/w/7", "echo", "7")


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"time_limit": "1:60:00"}, "time_limit: '1:60:00' is not a valid duration"),
        ({"time_limit": "9999999h"}, "time_limit: must be at most 365d"),
        ({"array": "1-"}, "array: '1-' is not a list of indexes"),
        ({"array": "5-1"}, "array: the range 5-1 must ascend"),
        ({"array": "1-5:0"}, "array: the range 1-5:0 must ascend, with a step"),
        ({"array": "1-5%0"}, "array: the limit after % must be at least 1"),
        ({"array": "0-999999999"}, "array: must have at most 100000 indexes"),
        ({"array": "1-2", "count": 2}, "array: cannot be combined with `count`"),
        ({"gpus": 1, "resources": "gpus:1"}, "gpus: is also given in `resources`"),
        ({"count": 2, "output": "/out"}, "output: the instances would overwrite"),
        ({"image": "alpine", "output": "out"}, "output: cannot be combined with `image`"),
        ({"cwd": "a\0"}, "cwd: 'a\\x00' is not a valid path"),
    ],
)
def test_an_error_names_the_field(fields: dict[str, Any], error: str) -> None:
    with pytest.raises(ValueError, match=re.escape(error)):
        job_with(**fields)


def test_a_program_with_an_equals_sign_is_not_taken_for_a_variable() -> None:
    command = command_of(job_with(command=["./a=b"], cwd="/w"))
    assert command.value == "/bin/sh"
    assert command.arguments[-2:] == ("/w", "./a=b")


@pytest.mark.parametrize(("error", "is_merged"), [("", True), ("out", True), ("err", False)])
def test_stderr_goes_to_the_output_file_unless_it_has_its_own(error: str, is_merged: bool) -> None:
    assert job_with(output="out", error=error).run.options.merges_stderr is is_merged


@pytest.mark.parametrize(
    ("secret", "text"), [(b"a\nb\r\n", "a\nb"), (b"a\0", None), (b"\xff", None)]
)
def test_only_a_secret_that_is_text_fits_into_a_variable(secret: bytes, text: str | None) -> None:
    assert to_variable(secret) == text


@pytest.mark.parametrize("fields", [{"count": 2}, {"service": True, "scale": {"max": 2}}])
def test_braces_stand_for_the_number_if_there_can_be_several(fields: dict[str, Any]) -> None:
    assert command_of(job_with(**fields), 1).arguments == ("echo", "1")


def test_without_braces_the_count_does_not_change_what_runs() -> None:
    assert job_with(command="true", count=2).runs_like(job_with(command="true"))


def test_the_job_id_in_the_path_of_a_single_instance_has_no_index() -> None:
    job = job_with(output="%j.out")
    assert options_of(job, 0, job.run.template).output == "job.out"


def test_in_an_image_a_shell_changes_the_directory_except_for_the_entrypoint() -> None:
    assert command_of(job_with(image="alpine", cwd="/w")).value == "/bin/sh"
    assert command_of(job_with(image="alpine", cwd="/w", command=None)).value == ""
