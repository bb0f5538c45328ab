"""Warnings about jobs that are valid, but probably mistaken."""

from trimast.model.jobs.notes import list_notes
from trimast.model.jobs.parser import job_from_fields


def test_a_placeholder_of_nomad_is_named_without_its_value() -> None:
    env = {"URL": "secret@${NOMAD_IP_dns}", "PLAIN": "NOMAD_"}
    [note] = list_notes(job_from_fields({"name": "dns", "command": "x", "env": env}))
    assert note.startswith("env: URL ")
    assert "secret" not in note


def test_the_instances_of_a_local_image_may_differ() -> None:
    fields = {"name": "web", "service": True, "count": 2, "image": "localhost/app"}
    [note] = list_notes(job_from_fields(fields))
    assert "may differ" in note
