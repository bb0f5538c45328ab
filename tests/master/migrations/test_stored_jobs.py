"""A job keeps all its fields in the flat form of release 1.0."""

from typing import Annotated, Final

from trimast.master.migrations.stored_jobs import FlatJob
from trimast.model.jobs.additions import Since, find_required_version, list_added_fields
from trimast.model.jobs.info import JobPolicy, JobRun
from trimast.model.jobs.process_options import ProcessOptions
from trimast.model.value import Value

TRANSLATED: Final = {"options", "survives_oom"}
SET_FOR_EACH_ORDER: Final = {
    "workdir",
    "counts_calls",
    "secret_variables",
    "peers",
    "mounts",
    "local_image_id",
}


def test_a_field_that_release_1_0_lacks_is_marked_and_has_a_name_of_its_own() -> None:
    taken = {*FlatJob.__struct_fields__, *TRANSLATED, *SET_FOR_EACH_ORDER}
    for part in (JobRun, ProcessOptions, JobPolicy):
        added = {field.name for field, _ in list_added_fields(part)}
        assert set(part.__struct_fields__) - taken == added
        taken |= added


class Part(Value):
    nice: Annotated[int, Since(3)] = 0


class Whole(Value):
    parts: tuple[Part, ...]
    label: Annotated[str, Since(2)] = ""


def test_only_a_value_that_sets_an_added_field_needs_its_version() -> None:
    assert find_required_version(Whole((Part(),))) == 1
    assert find_required_version(Whole((), "set")) == 2
    assert find_required_version(Whole((Part(), Part(5)), "set")) == 3
