"""Completes the journal records that an agent of release 1.0 has written."""

from msgspec.structs import replace

from trimast.agent.core.records import Record, TaskAccepted
from trimast.link.compat.option_variables import options_from_variables
from trimast.model.ids import JOBS


def upgrade_record(record: Record) -> Record:
    """Add the names of the secrets that health checks inherit, which were kept in a variable."""
    if not isinstance(record, TaskAccepted) or record.key.framework_id != JOBS:
        return record
    watch = record.metadata.watch
    if watch is None or watch.secret_variables:
        return record
    options = options_from_variables(dict(watch.environment))
    watch = replace(watch, secret_variables=options.secret_variables)
    return replace(record, metadata=replace(record.metadata, watch=watch))
