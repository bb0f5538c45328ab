"""The value that describes a submission: its files, omissions, packages and Python.

`Plan.summarize` builds it.
"""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from trimast.jobs.environments.declarations import CURRENT
from trimast.jobs.environments.sources import Sources
from trimast.jobs.selection import Omission, Selection
lazy from trimast.jobs.environments.archives import Archive
lazy from trimast.jobs.environments.own_environment import Comparison, compare_environment
lazy from trimast.jobs.upload_archives import LocalFile


class Summary(NamedTuple):
    """What a job gets from this machine.

    Attributes:
        project: The directory that is sent.
        files: The files and links that are sent, sorted by name, without directories.
        requirements: The sources of the versions, such as "uv.lock"; None without an environment.
        packages: Each as `name==version`, or else as `name`, for the platform of this machine.
        python: The version of Python, or a range; "" for any.
        is_locked: The versions were given, and not chosen at the submission.
        is_conda: The packages include those of conda, by their names there.
        comparison: The differences from the user's own environment, if one was found.
        unsent: The arguments that name files of this machine which the job will not find.
        lacks_declaration: The project has Python code, and nothing says which packages it needs.
        content_digest: See `Selection`.
        notices: A line for each further thing that the job lacks.
    """

    project: Path | None = None
    files: "Sequence[LocalFile]" = ()  # noqa: UP037 - NamedTuple would import it.
    omissions: Sequence[Omission] = ()
    requirements: Sequence[str] | None = None
    packages: Sequence[str] = ()
    python: str = ""
    is_locked: bool = True
    is_conda: bool = False
    comparison: "Comparison | None" = None  # noqa: UP037 - NamedTuple would import it.
    unsent: Sequence[str] = ()
    lacks_declaration: bool = False
    content_digest: str = ""
    notices: Sequence[str] = ()

    def compared_with(self, environments: Iterable[Path]) -> Summary:
        """Return the summary with a comparison to the first of these environments that exists."""
        comparisons = (
            compare_environment(path, self.packages, is_conda=self.is_conda)
            for path in environments
        )
        try:
            return self._replace(comparison=next(filter(None, comparisons), None))
        except OSError:  # The user cannot run an environment that is not readable.
            return self


def summarize(sources: Sources, selection: Selection, archive: Archive | None) -> Summary:
    """Return the summary of a job for which these files and this environment were uploaded."""
    files = sorted(entry for entry in selection.entries if not entry.is_directory)
    summary = Summary(
        sources.project, files, selection.omissions, content_digest=selection.content_digest
    )
    if archive is None:
        return summary
    requirements = [_shorten(entry) for entry in sources.requirements or ()]
    if requirements == [CURRENT] and sources.interpreter is not None:
        prefix = sources.interpreter.prefix
        requirements = [_shorten(str(prefix)) if prefix.is_relative_to(Path.cwd()) else str(prefix)]
    # The job gets these from its own build, which would replace the user's copies anyway.
    generated = {os.path.join(sources.project or "", path) for path in archive.generated_paths}
    return summary._replace(
        omissions=[omission for omission in selection.omissions if omission.path not in generated],
        requirements=requirements,
        packages=archive.packages,
        python=archive.python,
        is_locked=archive.is_locked,
        is_conda=archive.is_conda,
    )


def _shorten(requirement: str) -> str:
    """Make a path relative, and hide a URL, which may contain credentials."""
    if "://" in requirement:
        return "a URL"
    return os.path.relpath(requirement) if os.path.isabs(requirement) else requirement
