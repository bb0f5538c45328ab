"""The body of a submission, in which many items travel as compressed CSV.

As JSON, each row would repeat the names of its parameters, and parsing them would block a master.
"""

import base64
import csv
import io
import json
import zlib
from collections.abc import Mapping
from itertools import islice
from typing import Any, Final

from trimast.model.jobs.arrays import INDEXES_MAX
from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.jobs.items import FIELDS_BYTES_MAX, ITEMS_BYTES_MAX, spell
from trimast.model.units import MIB

_PACKED_ITEMS: Final = "packed_items"
_CSV_BYTES_MAX: Final = ITEMS_BYTES_MAX + 3 * COUNT_MAX
"""Each item also has a line break, and may have quotes."""
_TOO_LARGE: Final = f"items: must have at most {ITEMS_BYTES_MAX} bytes in total"


def pack_job(fields: dict[str, Any]) -> dict[str, Any]:
    """Return the body for a job. Raises ValueError if the job exceeds a limit."""
    _check_size(fields)
    items = fields.get("items")
    if not items or not isinstance(items, list):
        return fields
    names = list(items[0]) if isinstance(items[0], dict) else []
    if names and all(isinstance(row, dict) and row.keys() == items[0].keys() for row in items):
        rows = [[row[name] for name in names] for row in items]
    else:
        names = []
        rows = [[item] for item in items]
    if not all(isinstance(value, str | int | float) for row in rows for value in row):
        return fields  # The masters name the error.
    text = io.StringIO()
    csv.writer(text).writerows([names, *(map(spell, row) for row in rows)])
    data = text.getvalue().encode()
    if len(data) > _CSV_BYTES_MAX:
        raise ValueError(_TOO_LARGE)
    others = {name: value for name, value in fields.items() if name != "items"}
    return {**others, _PACKED_ITEMS: base64.b64encode(zlib.compress(data)).decode()}


def unpack_job(body: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of the job in a body. Raises ValueError."""
    fields = {name: value for name, value in body.items() if name != _PACKED_ITEMS}
    _check_size(fields)
    if _PACKED_ITEMS not in body:
        return fields
    try:
        decompressor = zlib.decompressobj()
        data = decompressor.decompress(base64.b64decode(body[_PACKED_ITEMS]), _CSV_BYTES_MAX + 1)
        if len(data) > _CSV_BYTES_MAX:
            raise ValueError(_TOO_LARGE)
        if not decompressor.eof:
            raise ValueError(f"{_PACKED_ITEMS}: is incomplete")
        rows = csv.reader(io.StringIO(data.decode(), newline=""), strict=True)
        # One item beyond a limit is enough for the refusal that names the limit.
        if names := next(rows, []):
            fields["items"] = [
                dict(zip(names, row, strict=True)) for row in islice(rows, INDEXES_MAX + 1)
            ]
        else:
            fields["items"] = [item for (item,) in islice(rows, COUNT_MAX + 1)]
    except (TypeError, zlib.error, csv.Error) as error:
        raise ValueError(f"{_PACKED_ITEMS}: is malformed: {error}") from None
    return fields


def _check_size(fields: Mapping[str, Any]) -> None:
    sizes = {
        name: len(
            json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")
        )
        for name, value in fields.items()
        if name != "items"
    }
    if sum(sizes.values()) > FIELDS_BYTES_MAX:
        largest = max(sizes, key=sizes.__getitem__)
        raise ValueError(
            f"{largest:.64}: has {sizes[largest]:,} bytes, but the limit for all fields of a job"
            f" except `items` is {FIELDS_BYTES_MAX // MIB} MiB; move the data into a file"
        )
