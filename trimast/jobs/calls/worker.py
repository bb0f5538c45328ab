"""Applies a function to some items on an agent, and writes the results to its sandbox.

This module is shipped with them in an executable zip file, so agents need cloudpickle but not
Trimast.
"""

import os
import pickle
import sys
import time
import traceback
from typing import Any
from zipfile import ZipFile

WRITE_EVERY_S = 1.0
Outcome = tuple[bool, bytes, str]
"""Whether the call succeeded, its pickled result or exception, and the traceback."""


def main() -> None:
    sandbox = os.environ["MESOS_SANDBOX"]
    with ZipFile(os.path.join(sandbox, "calls")) as archive:
        calls: dict[str, Any] = pickle.loads(archive.read("calls"))
    here = ".".join(map(str, sys.version_info[:2]))
    if calls["python"] != here:
        sys.exit(
            f"the function comes from Python {calls['python']}, but {sys.executable} is {here}:"
            " choose another one with `python`"
        )
    sys.path += [path for path in calls["path"] if path not in sys.path]
    try:
        import cloudpickle

        function = cloudpickle.loads(calls["function"])
        items = cloudpickle.loads(calls["items"][int(os.environ["TRIMAST_TASK_NUMBER"])])
    except ImportError as error:
        sys.exit(explain_import_error(error, calls["path"]))
    outcomes: list[Outcome] = []
    written_s = time.monotonic()
    for done, item in enumerate(items, 1):
        outcomes.append(call_with_retries(function, item, calls["retries"]))
        if done == len(items) or time.monotonic() - written_s > WRITE_EVERY_S:
            write(sandbox, done - len(outcomes), outcomes, is_last=done == len(items))
            outcomes, written_s = [], time.monotonic()


def explain_import_error(error: ImportError, paths: list[str]) -> str:
    """Return an error message for a failed import.

    Args:
        paths: the `sys.path` of the submitting program.
    """
    for path in paths:
        if path.startswith(("/tmp/", "/var/tmp/")) and not os.path.exists(path):
            return (
                f"{error}. Tasks have a /tmp of their own, so they cannot see {path}: keep your"
                " packages and programs in another directory"
            )
    if error.name == "cloudpickle":
        return f"{sys.executable} has no cloudpickle: install it, or choose another `python`"
    return f"{error}: {sys.executable} needs the packages of the function"


def write(sandbox: str, begin: int, outcomes: list[Outcome], *, is_last: bool) -> None:
    """Write outcomes atomically to a file named after the position of the first one."""
    draft = os.path.join(sandbox, ".draft")
    with open(draft, "wb") as file:
        pickle.dump(outcomes, file)
    os.replace(draft, os.path.join(sandbox, f"results.{begin}{'.last' if is_last else ''}"))


def call_with_retries(function: Any, item: Any, retries: int) -> Outcome:
    import cloudpickle

    while True:
        try:
            return True, cloudpickle.dumps(function(item)), ""
        except Exception as error:
            if retries:
                retries -= 1
                continue
            within = error.__traceback__ and error.__traceback__.tb_next
            text = "".join(traceback.format_exception(type(error), error, within))
            try:
                return False, cloudpickle.dumps(error), text
            except Exception:
                return False, b"", text


if __name__ == "__main__":
    main()
