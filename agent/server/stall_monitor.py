"""Detects that the agent cannot start tasks, by testing each component that a launch needs.

The self-tests also run on an idle agent. None of them waits for anything that a task chooses, such
as a download. See docs/decisions/0072-stalled-agents.md.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import structlog
from msgspec import Struct

from trimast.agent.core.events import StallChanged

log = structlog.get_logger()

TEST_INTERVAL_S: Final = 3
TIMEOUT_S: Final = 10
BUSY_TIMEOUT_S: Final = 300
"""The time after which a component counts as stalled although it is busy."""
RETRY_S: Final = 1


class Component(Struct, frozen=True):
    """Something without which tasks cannot start.

    Attributes:
        symptom: What operators read if it stalls, such as "its launcher does not respond".
        self_test: Returns when the component has shown that it works. It may raise OSError.
        is_busy: Returns whether other work explains a delay. It is called once a second while a
            self-test is overdue.
        timeout_s: How long a self-test may take, from its start or from the last busy second.
        interval_s: The pause after a successful self-test.
    """

    symptom: str
    self_test: Callable[[], Awaitable[None]]
    is_busy: Callable[[], bool]
    timeout_s: int = TIMEOUT_S
    interval_s: int = TEST_INTERVAL_S


class StallMonitor:
    """Runs the self-tests of the components.

    Args:
        components: Causes come before their effects, since only the first stalled one is reported.
        on_change: Called when a stall begins, ends, or has another reason.
    """

    def __init__(
        self, components: Sequence[Component], on_change: Callable[[StallChanged], None]
    ) -> None:
        self._on_change = on_change
        self._stalls = dict.fromkeys(components, "")
        self._errors: dict[Component, OSError] = {}

    async def run(self) -> None:
        """Test all components until cancelled."""
        async with asyncio.TaskGroup() as group:
            for component in self._stalls:
                group.create_task(self._keep_testing(component, group))

    async def _keep_testing(self, component: Component, group: asyncio.TaskGroup) -> None:
        while True:
            if self._stalls[component]:
                await asyncio.sleep(RETRY_S)
            else:
                await asyncio.sleep(component.interval_s)
            self_test = group.create_task(self._test_until_passed(component))
            waited_s = await self._wait_for(component, self_test)
            # The stricter limit keeps a component that is barely too slow from flapping.
            if waited_s < component.timeout_s / 2:
                self._record(component, "")

    async def _test_until_passed(self, component: Component) -> None:
        while True:
            try:
                await component.self_test()
            except OSError as error:
                self._errors[component] = error
                await asyncio.sleep(RETRY_S)
            else:
                self._errors.pop(component, None)
                return

    async def _wait_for(self, component: Component, self_test: asyncio.Task[None]) -> int:
        """Return the seconds that a self-test took. Report a stall as soon as they are too many."""
        # This counts wakeups instead of reading a clock, so that a pause of the whole machine
        # counts as one second.
        waited_s = 0
        unexplained_s = 0
        while True:
            await asyncio.wait([self_test], timeout=1)
            if self_test.done():
                return waited_s
            waited_s += 1
            if component in self._errors or not component.is_busy():
                unexplained_s += 1
            else:
                unexplained_s = 0  # A saturated disk finishes its writes in bursts.
            if unexplained_s >= component.timeout_s or waited_s >= BUSY_TIMEOUT_S:
                self._record(component, self._describe(component))

    def _describe(self, component: Component) -> str:
        error = self._errors.get(component)
        if error is None:
            return f"{component.symptom} (timed out after {component.timeout_s} s)"
        return f"{component.symptom} ({error.strerror})"

    @property
    def _reason(self) -> str:
        return next(filter(None, self._stalls.values()), "")

    def _record(self, component: Component, stall: str) -> None:
        previous_reason = self._reason
        self._stalls[component] = stall
        if self._reason == previous_reason:
            return
        self._on_change(StallChanged(self._reason))
        if self._reason:
            log.error("agent_stalled", reason=self._reason)
        else:
            log.info("agent_recovered")
