"""Only references to a registry are names of images."""

import pytest

from trimast.model.jobs.image_reference import parse_image_reference

DIGEST = "sha256:" + "a" * 64


@pytest.mark.parametrize(
    ("text", "full_name"),
    [
        ("alpine", "docker.io/library/alpine:latest"),
        ("docker:24", "docker.io/library/docker:24"),
        ("team/app:1", "docker.io/team/app:1"),
        ("ff25a4dd07a5", "docker.io/library/ff25a4dd07a5:latest"),
        ("example.org/app", "example.org/app:latest"),
        ("localhost/app", "localhost/app:latest"),
        (f"registry:5000/a/b:1@{DIGEST}", f"registry:5000/a/b@{DIGEST}"),
    ],
)
def test_a_full_name_has_a_registry_and_a_version(text: str, full_name: str) -> None:
    assert parse_image_reference(text).full_name() == full_name


@pytest.mark.parametrize(
    "text",
    [
        "docker-archive:/a.tar",
        "oci-archive:a.tar",
        "dir:5000/a",
        "new:/a",
        "-a",
        "a/../b",
        "a:-1",
        "a@b",
        "",
    ],
)
def test_other_names_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="must be a name like"):
        parse_image_reference(text)


def test_a_long_name_is_refused_with_the_limit() -> None:
    parse_image_reference("a" * 512)
    with pytest.raises(ValueError, match="at most 512 characters"):
        parse_image_reference("a" * 513)
