"""The variables of a task in a built environment."""

from trimast.agent.environments.activation import Activation


def test_the_pythonpath_of_a_job_precedes_the_packages_of_its_project() -> None:
    activation = Activation("name", "/venv", import_paths=("/sandbox/src",))
    assert activation.apply({"PYTHONPATH": "patched"})["PYTHONPATH"] == "patched:/sandbox/src"
