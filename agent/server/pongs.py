"""Adds the agent's measurements to the pongs that its core sends."""

from collections.abc import Callable

from trimast.model.agent_link import LinkId, MachineReport, Pong, TaskSample


class PongFiller:
    """Sends each report about the machine only once per link, since pings are more frequent."""

    def __init__(
        self, samples: Callable[[], tuple[TaskSample, ...]], report: Callable[[], MachineReport]
    ) -> None:
        self._samples = samples
        self._report = report
        self._sent: tuple[LinkId, MachineReport] | None = None

    def fill(self, pong: Pong) -> Pong:
        report = self._report()
        if self._sent == (pong.link_id, report):
            return Pong(pong.link_id, self._samples(), pong.probe)
        self._sent = (pong.link_id, report)
        return Pong(pong.link_id, self._samples(), pong.probe, report)
