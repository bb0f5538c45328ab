"""The result files of the instances of a map."""

import pickle
from typing import Any

from trimast.jobs.calls.worker import RAISED, RETURNED


def files(*batches: dict[int, Any]) -> dict[str, Any]:
    """Return a result file, as text, for each mapping of indexes to results or exceptions."""

    def outcome(index: int, value: Any) -> Any:
        kind = RAISED if isinstance(value, Exception) else RETURNED
        return index, kind, pickle.dumps(value, 0), repr(value), False

    return {
        f"results.{at}": pickle.dumps([outcome(*each) for each in batch.items()], 0).decode()
        for at, batch in enumerate(batches)
    }
