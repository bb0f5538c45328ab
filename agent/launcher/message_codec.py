"""Converts the messages between an agent and its launcher to JSON objects, and back."""

from dataclasses import MISSING, fields
from typing import Any, Final, get_type_hints

from agent.codecs.value_codec import Reader, reader_of
from agent.launcher import messages as msg
from agent.launcher.messages import BadMessage, Order, Plain, Report


class _Format:
    """The JSON form of one kind of message."""

    def __init__(self, tag: str, name: str, kind: type) -> None:
        self._head = {tag: name}
        self.kind = kind
        hints = get_type_hints(kind)
        self._fields: list[tuple[str, Reader, Any]] = [
            (field.name, reader_of(hints[field.name]), field.default) for field in fields(kind)
        ]

    def write(self, message: Order | Report) -> Plain:
        plain: Plain = dict(self._head)
        for name, _, default in self._fields:
            value = getattr(message, name)
            # An optional object is left out, as earlier versions do: they cannot read None there.
            if value is not None or default is not None:
                plain[name] = value
        return plain

    def read(self, plain: Plain) -> Any:
        """Raises BadMessage."""
        try:
            return self.kind(
                **{
                    name: read(plain[name])
                    for name, read, default in self._fields
                    if default is MISSING or name in plain
                }
            )
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise BadMessage(f"invalid message {str(plain)[:200]}: {error!r}") from None


_ORDERS: Final = {
    "hello": msg.Hello,
    "start": msg.StartTask,
    "cancel": msg.CancelStart,
    "watch": msg.WatchTask,
    "signal": msg.SignalTask,
    "pause": msg.PauseTask,
    "resize": msg.ResizeTask,
    "exec": msg.StartExec,
    "signal_exec": msg.SignalExec,
    "usage": msg.GetUsage,
    "list": msg.ListTasks,
    "forget": msg.ForgetTasks,
    "leave": msg.Leave,
    "end": msg.EndAll,
}
_REPORTS: Final = {
    "hello": msg.Greeting,
    "launch": msg.TaskReport,
    "exec": msg.ExecReport,
    "list": msg.TaskList,
    "usage": msg.UsageReport,
}
_ORDER_FORMATS: Final = {name: _Format("do", name, kind) for name, kind in _ORDERS.items()}
_REPORT_FORMATS: Final = {name: _Format("say", name, kind) for name, kind in _REPORTS.items()}
_FORMATS: Final = {f.kind: f for f in (*_ORDER_FORMATS.values(), *_REPORT_FORMATS.values())}


def to_wire(message: Order | Report) -> Plain:
    """Values within it, such as `Bounds`, are left for the JSON encoder: see `wire.py`."""
    return _FORMATS[type(message)].write(message)


def order_from_wire(plain: Plain) -> Order:
    """Raises BadMessage."""
    format_ = _ORDER_FORMATS.get(str(plain.get("do")))
    if format_ is None:
        raise BadMessage(f"unknown order {str(plain)[:200]}")
    order: Order = format_.read(plain)
    return order


def report_from_wire(plain: Plain) -> Report | None:
    """None if only a newer version of the agent knows this kind of report. Raises BadMessage."""
    format_ = _REPORT_FORMATS.get(str(plain.get("say")))
    return None if format_ is None else format_.read(plain)
