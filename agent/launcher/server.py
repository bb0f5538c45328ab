"""The launcher's event loop and socket: executes the agent's orders and reports their results."""

import errno
import fcntl
import math
import os
import selectors
import socket
import struct
import time
from itertools import takewhile
from typing import Final, assert_never

from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.disk_monitor import DiskMonitor
from trimast.agent.launcher.exec import ExecProcess, ExecProcesses
from trimast.agent.launcher.fork import BATCH_MAX
from trimast.agent.launcher.journal import Journal
from trimast.agent.launcher.launch import RECORDS_DAMAGED, Launch, report_of
from trimast.agent.launcher.leases import Leases
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import BadMessage, LaunchPhase, Order, Report, TaskReport
from trimast.agent.launcher.supervisor import Supervisor
from trimast.agent.launcher.task_cgroups import TaskCgroups
from trimast.agent.launcher.unix_sockets import shorten_socket_path
from trimast.agent.launcher.wire import ORDERS, SOCKET_NAME, FrameReader, to_frame
from trimast.model.ids import JOBS, LaunchId

RETRY_S: Final = 0.005
"""How often to check whether cgroups are empty: cgroup v1 sends no event for that."""
END_WAIT_S: Final = 5.0
"""How long to wait for killed processes: one may hang in the kernel."""


class Launcher:
    """The launcher's event loop.

    Args:
        listener: The socket for agents. Only the most recent connection is served.
        idle_s: The launcher exits after this long without an agent or a running task.
        build: See `Greeting`.
    """

    def __init__(
        self,
        listener: socket.socket,
        journal: Journal,
        cgroups: TaskCgroups,
        *,
        idle_s: float,
        build: str,
    ) -> None:
        self._listener = listener
        self._journal = journal
        self._cgroups = cgroups
        if reason := cgroups.probe_device_filter():
            log("devices_stay_open", reason=reason)
        self._can_close_devices = not reason
        self._idle_s = idle_s
        self._build = build
        self._selector = selectors.DefaultSelector()
        self._supervisor = Supervisor(journal, cgroups, self._selector, self._send)
        self._execs = ExecProcesses(cgroups.enter, self._selector, self._send)
        self._supervisor.list_commands = self._execs.list_pids
        self._disk = DiskMonitor(journal, self._send)
        self._leases = Leases(journal, self._supervisor)
        self._agent: AgentConnection | None = None
        self._to_start: list[msg.StartTask] = []
        self._outbox = Outbox()
        self._disconnected_since_s = time.monotonic()
        self._shutdown_deadline_s: float | None = None
        self._is_detached = False

    def serve(self) -> None:
        """Run until the launcher is idle or an agent shuts it down. Raises OSError."""
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._supervisor.find_orphans()
        while not self._is_done():
            ready = self._selector.select(self._wait_s())
            # Tasks that start in this iteration have not been seen to outlive their delay.
            seen_s = time.monotonic()
            self._leases.check()
            for key, mask in ready:
                if key.fileobj is self._listener:
                    self._accept()
                elif isinstance(key.data, Launch):
                    self._supervisor.handle_ready(key.data, key.fd)
                    if key.fd == key.data.handle:
                        self._execs.kill_for_launch(key.data.name)
                elif isinstance(key.data, ExecProcess):
                    self._execs.handle_ready(key.data, key.fd)
                elif key.data is self._agent:
                    self._receive(mask)
            self._disk.check()
            self._start_batch()
            self._supervisor.check_running()
            self._supervisor.kill_leftovers()
            self._supervisor.read_exits()
            self._supervisor.record_exits()
            self._journal.shrink(self._supervisor.launches)
            self._send_due(seen_s)
            self._flush()
        self._send_due(math.inf)
        self._flush()
        self._cgroups.close()
        if self._agent is not None:
            self._agent.close()

    def _is_done(self) -> bool:
        now_s = time.monotonic()
        if self._shutdown_deadline_s is not None:
            is_empty = not self._supervisor.live and not self._cgroups.has_pending_removals
            return is_empty or now_s >= self._shutdown_deadline_s
        if self._supervisor.live or self._agent is not None:
            return False
        return self._is_detached or now_s - self._disconnected_since_s >= self._idle_s

    def _wait_s(self) -> float | None:
        checks_s = [self._supervisor.next_check_s]
        if self._supervisor.live:
            checks_s.append(self._disk.due_s)
        now_s = time.monotonic()
        waits_s = [max(0.0, check_s - now_s) for check_s in checks_s if check_s is not None]
        others_s = (self._leases.wait_s, self._wait_without_checks_s())
        waits_s += [wait_s for wait_s in others_s if wait_s is not None]
        return min(waits_s, default=None)

    def _wait_without_checks_s(self) -> float | None:
        if any(map(self._leases.can_start, self._to_start)):
            return 0.0
        if self._supervisor.has_exiting or self._cgroups.has_pending_removals:
            return RETRY_S
        if (due_s := self._outbox.next_s()) is not None:
            return max(0.0, due_s - time.monotonic())
        if self._shutdown_deadline_s is not None:
            return max(0.0, self._shutdown_deadline_s - time.monotonic())
        if self._supervisor.live or self._agent is not None:
            return None
        return max(0.0, self._disconnected_since_s + self._idle_s - time.monotonic())

    # The agent's connection.

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError as error:
            if error.errno in {errno.EMFILE, errno.ENFILE, errno.ENOMEM}:
                raise
            return  # The agent has disconnected already.
        if self._agent is not None:
            # Its unread orders are void: the new agent asks for the state of every task.
            self._disconnect("another agent has connected")
        self._to_start.clear()
        self._agent = AgentConnection(connection)
        self._is_detached = False
        self._selector.register(connection, selectors.EVENT_READ, self._agent)

    def _receive(self, mask: int) -> None:
        assert self._agent is not None
        if not mask & selectors.EVENT_READ:
            return
        orders = self._agent.receive()
        if orders is None:
            self._disconnect("the agent has disconnected, or sent an invalid message")
            return
        for order in orders:
            self._execute(order)

    def _disconnect(self, reason: str) -> None:
        assert self._agent is not None
        log("agent_disconnected", reason=reason)
        self._selector.unregister(self._agent.connection)
        self._leases.release_still()
        self._agent.close()
        self._agent = None
        self._execs.kill_all()
        self._disconnected_since_s = time.monotonic()

    def _flush(self) -> None:
        agent = self._agent
        if agent is None:
            return
        if not agent.flush():
            self._disconnect("the agent has disconnected, or reads too slowly")
            return
        wanted = selectors.EVENT_READ
        if agent.has_unsent:
            wanted |= selectors.EVENT_WRITE
        self._selector.modify(agent.connection, wanted, agent)

    def _send(self, report: msg.Report) -> None:
        self._outbox.add(report, time.monotonic())

    def _send_due(self, now_s: float) -> None:
        reports = self._outbox.take(now_s)
        if reports:
            self._journal.sync_exits()
        if self._agent is not None and self._agent.is_greeted:
            for report in reports:
                self._agent.send(report)

    # Orders.

    def _execute(self, order: msg.Order) -> None:
        match order:
            case msg.Hello():
                log("agent_connected", version=order.version)
                self._greet(order)
            case msg.StartTask():
                self._accept_start(order)
            case msg.CancelStart():
                self._cancel_start(order.launch)
            case msg.WatchTask():
                self._report_state(order)
            case msg.SignalTask():
                self._leases.signal(order)
            case msg.PauseTask():
                self._leases.pause(order)
            case msg.HoldStill():
                self._leases.hold_still(order)
            case msg.RenewLease():
                self._leases.renew(order)
            case msg.ResizeTask():
                self._supervisor.resize(order.launch, order.bounds)
            case msg.StartExec():
                assert self._agent is not None
                launch = self._supervisor.launches.get(order.launch)
                self._execs.start(order, launch, self._agent.pid)
            case msg.SignalExec():
                self._execs.signal(order.number, order.signal)
            case msg.GetUsage():
                self._supervisor.retry_resizes()
                self._report_usage()
            case msg.ListTasks():
                self._list_tasks()
                self._supervisor.remove_unknown()
            case msg.ForgetTasks():
                self._supervisor.forget(order.launches)
            case msg.Detach():
                self._is_detached = True
            case msg.Shutdown():
                self._to_start.clear()
                self._execs.kill_all()
                self._shutdown_deadline_s = time.monotonic() + END_WAIT_S
                self._supervisor.kill_all()
            case _:
                assert_never(order)

    def _greet(self, hello: msg.Hello) -> None:
        assert self._agent is not None
        self._agent.is_greeted = True
        self._outbox = Outbox()  # The agent expects the greeting first, then queries its tasks.
        damage = tuple(self._journal.damage)
        self._send(
            msg.Greeting(
                version=msg.VERSION,
                pid=os.getpid(),
                damage=damage,
                isolation=self._cgroups.kind,
                isolation_reason=self._cgroups.reason,
                can_close_devices=self._can_close_devices,
                can_mount=self._supervisor.can_mount,
                shortages=self._disk.subscribe(hello),
                can_mount_sandbox=self._supervisor.can_mount_sandbox,
                build=self._build,
                holds_leases=True,
            )
        )

    def _accept_start(self, order: msg.StartTask) -> None:
        """Queue a launch, unless this order is a duplicate."""
        known = self._supervisor.launches.get(order.launch)
        if known is None and self._shutdown_deadline_s is None:
            self._to_start.append(order)
        elif known is not None and known.is_reported:
            self._send(report_of(known))

    def _cancel_start(self, launch: LaunchId) -> None:
        """Revoke a launch that has not started. After a hang, it may have run elsewhere already."""
        is_queued = any(order.launch == launch for order in self._to_start)
        if is_queued and launch not in self._supervisor.launches:
            self._to_start = [order for order in self._to_start if order.launch != launch]
            self._send(report_of(Launch(launch, msg.LaunchPhase.REVOKED)))

    def _start_batch(self) -> None:
        orders: dict[LaunchId, msg.StartTask] = {}
        waiting: list[msg.StartTask] = []
        for order in self._to_start:
            if order.launch in orders or order.launch in self._supervisor.launches:
                continue  # It is a duplicate.
            if len(orders) < BATCH_MAX and self._leases.can_start(order):
                orders[order.launch] = self._leases.grant(order)
            else:
                waiting.append(order)
        self._to_start = waiting
        for name in orders:
            if name.key.framework_id == JOBS:
                self._outbox.record_start(name)
        if orders:
            self._supervisor.start_all(list(orders.values()))

    def _report_state(self, order: msg.WatchTask) -> None:
        """Report the state of a launch, adopting a process that only the agent has recorded."""
        launch = self._supervisor.launches.get(order.launch)
        if launch is None and order.pid:
            launch = Launch(
                name=order.launch,
                phase=msg.LaunchPhase.VANISHED,
                pid=order.pid,
                start_ticks=order.start_ticks,
                boot_id=order.boot_id,
                directory=order.directory,
                cgroup=order.cgroup,
            )
            self._supervisor.adopt(launch)
            if launch.is_live:
                self._send(report_of(launch))
            return  # An exit is reported once it is recorded.
        if launch is not None:
            if launch.is_reported:
                self._send(report_of(launch))
            return
        if self._journal.damage:
            # The damaged record may have been the one of this task.
            launch = Launch(order.launch, msg.LaunchPhase.VANISHED, reason=RECORDS_DAMAGED)
        else:
            launch = Launch(order.launch, msg.LaunchPhase.UNKNOWN)
        self._send(report_of(launch))

    def _list_tasks(self) -> None:
        launches = self._supervisor.launches.values()
        live = tuple(launch.name for launch in launches if launch.is_live)
        done = tuple(launch.name for launch in launches if not launch.is_live)
        self._send(msg.TaskList(live, done))

    def _report_usage(self) -> None:
        used = {
            launch.name: usage
            for launch in self._supervisor.launches.values()
            if launch.is_live and (usage := self._cgroups.usage(launch)) is not None
        }
        self._send(msg.UsageReport(time.time(), tuple(used.items())))


UNSENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""The backlog at which a slow agent is disconnected. It then queries its tasks again."""
_READ_BYTES: Final = 256 * 1024
_CREDENTIALS: Final = struct.Struct("3i")
"""Pid, uid and gid of the peer, as the kernel returns them."""


def peer_pid(connection: socket.socket) -> int:
    """Return the pid of the process at the other end of a Unix socket."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[0])


class AgentConnection:
    """A non-blocking connection to the agent.

    Attributes:
        pid: The agent's pid.
    """

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.pid = peer_pid(connection)
        self.is_greeted = False
        self._reader = FrameReader(ORDERS)
        self._unsent = bytearray()

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def receive(self) -> list[Order] | None:
        """Return the orders received, or None if the agent disconnected or sent invalid data."""
        try:
            data = self.connection.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        if not data:
            return None
        try:
            return self._reader.feed(data)
        except BadMessage as error:
            log("invalid_message", error=str(error))
            return None

    def send(self, report: Report) -> None:
        try:
            self._unsent += to_frame(report)
        except BadMessage as error:  # A huge task list, which the agent can do without.
            log("report_not_sent", report=type(report).__name__, error=str(error))

    def flush(self) -> bool:
        """Send what the socket accepts. Return False if the agent is gone or reads too slowly."""
        while self._unsent:
            try:
                sent = self.connection.send(self._unsent)
            except BlockingIOError:
                return len(self._unsent) <= UNSENT_BYTES_MAX
            except OSError:
                return False
            del self._unsent[:sent]
        return True

    def close(self) -> None:
        self.connection.close()


# The start of a job's task is reported with a delay. If the task exits quickly, its exit report
# replaces its start report, which saves the masters a commit. All other reports are sent at once.

DELAY_S: Final = 0.02


class Outbox:
    """The reports that are waiting to be sent. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._reports: list[Report] = []
        self._starts: dict[LaunchId, tuple[float, Report]] = {}
        """The delayed start reports and their due times by launch, earliest first."""
        self._may_wait: set[LaunchId] = set()
        self._due_s = 0.0

    def record_start(self, launch: LaunchId) -> None:
        """Record that a launch is about to start, and that its report may be delayed."""
        self._may_wait.add(launch)

    def add(self, report: Report, now_s: float) -> None:
        if isinstance(report, TaskReport):
            name = report.launch
            may_wait = name in self._may_wait and report.phase is LaunchPhase.RUNNING
            self._may_wait.discard(name)
            self._starts.pop(name, None)
            if may_wait:
                self._starts[name] = now_s + DELAY_S, report
                return
        self._reports.append(report)
        self._due_s = 0.0

    def next_s(self) -> float | None:
        """Return when the next report is due, or None if there is none."""
        if self._reports:
            return self._due_s
        return next((max(due_s, self._due_s) for due_s, _ in self._starts.values()), None)

    def take(self, now_s: float) -> list[Report]:
        """Remove and return the reports that are due, in order."""
        if now_s < self._due_s:
            return []
        due = list(takewhile(lambda name: self._starts[name][0] <= now_s, self._starts))
        reports = self._reports + [self._starts.pop(name)[1] for name in due]
        if reports:
            self._reports = []
            self._due_s = now_s + DELAY_S
        return reports


LOCK_NAME: Final = "lock"
_BACKLOG: Final = 16


class AnotherLauncher(Exception):
    """A launcher is already running in that directory."""


def lock_directory(path: str) -> int:
    """Lock the directory until this process exits, or raise AnotherLauncher or OSError."""
    os.makedirs(path, mode=0o700, exist_ok=True)
    lock = os.open(os.path.join(path, LOCK_NAME), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise AnotherLauncher(path) from None
    return lock


def listen(path: str) -> socket.socket:
    """Create the socket, replacing that of an earlier launcher. Raises OSError.

    The caller must hold the lock. The socket gets its final name only once it accepts connections.
    """
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    umask = os.umask(0o177)
    try:
        with shorten_socket_path(f"{path}/{SOCKET_NAME}") as final_path:
            draft_path = f"{final_path}.new"
            if os.path.lexists(draft_path):
                os.unlink(draft_path)
            listener.bind(draft_path)
            listener.listen(_BACKLOG)
            listener.setblocking(False)
            os.rename(draft_path, final_path)
    except OSError:
        listener.close()
        raise
    finally:
        os.umask(umask)
    return listener
