"""Describes an installed conda environment, without using the network."""

import json
from pathlib import Path

from trimast.jobs.environments.conda.packages import CondaPackages
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.declarations import read_text


def read_prefix(prefix: Path, contents: Contents) -> CondaPackages:
    """Return the conda packages of a prefix. `InstalledPackages` adds those of pip."""
    metadata = prefix / "conda-meta"
    contents.depend_on("tree", metadata)
    records = [json.loads(path.read_bytes()) for path in metadata.glob("*.json")]
    for record in records:
        # If pip has replaced a package, conda still lists it, but its metadata is gone.
        paths = (path for path in record.get("files", ()) if "-info" in path)
        record["files"] = [path for path in paths if (prefix / path).exists()]
    # People keep tokens in these variables, so they are not sent unasked.
    if variables := json.loads(read_text(metadata / "state") or "{}").get("env_vars"):
        contents.warnings.append(
            f"the job lacks the variables of `conda env config vars`: {', '.join(variables)}; pass"
            " them with --env or --secret"
        )
    return CondaPackages(records)
