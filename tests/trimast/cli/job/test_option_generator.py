"""The files that are generated from `JobSpec` are up to date."""

import ast

from trimast.cli.job.option_generator import (
    KEYWORD_TYPES,
    PAGE,
    derive_options,
    render_keyword_types,
    render_page,
)
from trimast.cli.job.option_table import JOB_OPTIONS

REMEDY = "run python -m trimast.cli.job.option_generator, and commit the result"


def test_the_field_lists_of_the_guide_are_current() -> None:
    assert PAGE.read_text(encoding="utf-8") == render_page(), REMEDY


def test_the_command_line_options_are_current() -> None:
    assert list(JOB_OPTIONS) == list(derive_options()), REMEDY


def test_the_types_of_keyword_arguments_are_current() -> None:
    committed = ast.parse(KEYWORD_TYPES.read_text(encoding="utf-8"))
    assert ast.dump(committed) == ast.dump(ast.parse(render_keyword_types())), REMEDY
