"""Configures structured logging: text for people by default, or JSON."""

import json
import logging
import os
import sys
from collections import deque
from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Any, Final, TextIO, cast

import structlog

from trimast.process.background_writer import BackgroundWriter
from trimast.process.durable_files import write_all
from trimast.process.modules import LOG_FILE_VARIABLE

_QUIET_LIBRARIES: Final = ("asyncio", "aiohttp", "grpc", "pysyncobj")
"""Libraries whose messages below `warning` are dropped, except at level debug."""
_SYSLOG_PRIORITIES: Final = {"critical": 2, "error": 3, "warning": 4, "info": 6, "debug": 7}
MESSAGE_CHARS_MAX: Final = 4_000
LOG_BYTES_MAX: Final = 10 * 1024 * 1024
OLD_LOGS: Final = 2
QUEUED_BYTES_MAX: Final = 4 * 1024 * 1024
"""How much of the log is kept while standard error is blocked."""
recent_messages: Final[deque[str]] = deque(maxlen=2_000)
"""The end of this process's log, for support bundles. Each message ends with a newline."""


def set_up_logs(level: str, as_json: bool, to: TextIO | None = None) -> None:
    """Configure logging, also of libraries. Call it once, before the first message.

    Args:
        level: One of `settings.LOG_LEVELS`.
        to: The output stream; stderr by default. Logging never waits for the real stderr.
    """
    stream = to or sys.stderr
    renderer = partial(_render, as_json=as_json, for_journal=_is_journal(stream))
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
        ],
        logger_factory=structlog.WriteLoggerFactory(cast("TextIO", _LossyWriter(stream))),
        cache_logger_on_first_use=False,
    )
    logging.getLogger().handlers[:] = [_StructlogHandler()]
    logging.captureWarnings(True)  # Python would write them to stderr, which may block.
    set_level(logging.getLevelNamesMapping()[level.upper()])


def set_up_client_logs() -> None:
    """Print only problems, and on stderr, unless the program has configured its logs itself.

    By default, structlog writes to stdout, where a message would corrupt the output of a command.
    """
    if not structlog.is_configured():
        structlog.configure(
            processors=[
                structlog.processors.add_log_level,
                _drop_routine_message,
                structlog.processors.TimeStamper(fmt="iso", utc=True),
                _render_text,
            ],
            logger_factory=lambda *_: structlog.WriteLogger(sys.stderr),
        )


def _drop_routine_message(
    _logger: object, _method: str, event: MutableMapping[str, Any]
) -> MutableMapping[str, Any]:
    if event["level"] in {"debug", "info"}:
        raise structlog.DropEvent
    return event


def set_level(number: int) -> None:
    """Change the level while the process runs."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(number))
    logging.getLogger().setLevel(number)
    if number == logging.DEBUG:
        quiet = number
    else:
        quiet = max(number, logging.WARNING)
    for name in _QUIET_LIBRARIES:
        logging.getLogger(name).setLevel(quiet)


_UNWRITABLE: Final = (OSError, ValueError)
"""The errors for a full disk and a closed file."""


class _LossyWriter:
    """Drops messages that cannot be written, so that logging cannot crash the process."""

    def __init__(self, to: TextIO) -> None:
        self._to = to
        self._background: BackgroundWriter | None = None
        if to is sys.__stderr__:
            self._background = BackgroundWriter("log", _write_batch, bytes_max=QUEUED_BYTES_MAX)

    def write(self, text: str) -> None:
        if self._background is not None:
            self._background.append(text.encode(errors="backslashreplace"))
            return
        with suppress(*_UNWRITABLE):
            self._to.write(text)
            self._to.flush()

    def flush(self) -> None:
        """Do nothing. structlog calls this after every message, and must not wait."""


def _write_batch(messages: Sequence[bytes], dropped: int) -> None:
    """Write messages to standard error, and report those that were dropped. Raises OSError."""
    chunk = bytearray()
    for message in messages:
        # The size of the file is checked once for each chunk.
        if len(chunk) >= LOG_BYTES_MAX // 100:
            _write_to_stderr(bytes(chunk))
            chunk.clear()
        chunk += message
    _write_to_stderr(bytes(chunk))
    if dropped:
        structlog.get_logger().error(
            "log_messages_dropped", count=dropped, reason="standard error was blocked or full"
        )


def _write_to_stderr(data: bytes) -> None:
    if path := os.environ.get(LOG_FILE_VARIABLE):
        with suppress(OSError):
            rotate_if_large(path, (1, 2))
    # A thread that blocks in `sys.stderr` holds its lock, which Python needs in order to exit.
    write_all(2, data)


def rotate_if_large(path: str, descriptors: Sequence[int]) -> None:
    """Rename a large log to `.1`, and let its descriptors write to a new file. Raises OSError."""
    if os.fstat(descriptors[0]).st_size < LOG_BYTES_MAX:
        return
    names = [path, *(f"{path}.{number}" for number in range(1, OLD_LOGS + 1))]
    for newer, older in reversed(list(pairwise(names))):
        with suppress(FileNotFoundError):
            os.replace(newer, older)
    new = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    for descriptor in descriptors:
        os.dup2(new, descriptor)
    os.close(new)


class _StructlogHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        structlog.get_logger().log(
            record.levelno, record.getMessage(), logger=record.name, exc_info=record.exc_info
        )


def _is_journal(stream: TextIO) -> bool:
    """Return whether journald reads the stream. A redirected child inherits the variable too."""
    journal = os.environ.get("JOURNAL_STREAM")
    if journal is None:
        return False
    try:
        status = os.fstat(stream.fileno())
    except _UNWRITABLE:
        return False
    return journal == f"{status.st_dev}:{status.st_ino}"


def _render(
    logger: Any, method: str, fields: MutableMapping[str, Any], *, as_json: bool, for_journal: bool
) -> str:
    """Return the text to write, and add the message to `recent_messages`."""
    level = fields["level"]
    if as_json:
        text = json.dumps(fields, default=str)
    else:
        text = _render_text(logger, method, fields)
    recent_messages.append(f"{text[:MESSAGE_CHARS_MAX].rstrip()}\n")
    if not for_journal:
        return text
    if not as_json:
        text = text.partition(" ")[2]  # The journal has its own timestamps.
    # journald takes each line for a message, and removes this prefix; see sd-daemon(3).
    priority = _SYSLOG_PRIORITIES.get(level, _SYSLOG_PRIORITIES["error"])
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def _render_text(_logger: Any, _method: str, fields: MutableMapping[str, Any]) -> str:
    time = fields.pop("timestamp")
    level = fields.pop("level")
    event = fields.pop("event")
    traceback = fields.pop("exception", "")
    line = f"{time[:23]}Z {level:<8} {_shown(str(event), quote_spaces=False)}{_pairs(fields)}"
    # Indented, so that lines of a traceback are not mistaken for log messages.
    indented = (f"\n    | {_shown(text, quote_spaces=False)}" for text in traceback.splitlines())
    return line + "".join(indented)


def _pairs(fields: Mapping[str, Any]) -> str:
    return "".join(f" {name}={_shown(str(value))}" for name, value in fields.items())


def _shown(text: str, quote_spaces: bool = True) -> str:
    """Return the value, quoted and escaped unless it is a plain word."""
    if text.isprintable() and not (quote_spaces and (not text or any(c in text for c in ' "='))):
        return text
    return repr(text)
