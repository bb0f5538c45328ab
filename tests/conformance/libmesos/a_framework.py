"""A framework on the driver of libmesos: `python2.7 a_framework.py MASTER COUNT LEDGER EXECUTOR`.

Runs COUNT tasks. Most of them append their names to LEDGER. Every tenth has the executor of
`trimast.examples.echo_executor`, and is killed when that has answered a message. Prints events as
JSON, one a line. Python 2.7 is the newest one that the driver supports.
"""

import json
import sys
import threading

import mesos.interface
import mesos.scheduler
from mesos.interface import mesos_pb2

AT_ONCE_MAX = 16
CPUS = 0.1
MEM_MIB = 32
EXECUTOR_MEM_MIB = 128
LASTS_S = 3
ASK_AGAIN_S = 2
"""Messages for executors may be lost."""
ENDED = {"TASK_FINISHED", "TASK_FAILED", "TASK_KILLED", "TASK_ERROR", "TASK_LOST"}


def say(kind, **fields):
    sys.stdout.write(json.dumps(dict(fields, kind=kind)) + "\n")
    sys.stdout.flush()


def has_executor(name):
    return int(name[1:]) % 10 == 0


class CountingScheduler(mesos.interface.Scheduler):
    def __init__(self, count, ledger, executor):
        self._ledger = ledger
        self._executor = executor
        self._to_launch = ["t%d" % number for number in range(count)]
        self._open = {}
        self._asked = {}
        self.done = threading.Event()

    def registered(self, driver, framework_id, master_info):
        say("registered", framework_id=framework_id.value)
        # The master responds that it does not know this task.
        status = mesos_pb2.TaskStatus(state=mesos_pb2.TASK_RUNNING)
        status.task_id.value = "never"
        driver.reconcileTasks([status])

    def reregistered(self, driver, master_info):
        say("reregistered")

    def disconnected(self, driver):
        say("disconnected")

    def error(self, driver, message):
        say("error", message=message)

    def offerRescinded(self, driver, offer_id):
        say("rescinded")

    def resourceOffers(self, driver, offers):
        for offer in offers:
            has = dict((each.name, each.scalar.value) for each in offer.resources)
            mem = has.get("mem", 0) / (MEM_MIB + EXECUTOR_MEM_MIB)
            room = min(int(has.get("cpus", 0) / CPUS / 2), int(mem))
            room = min(room, AT_ONCE_MAX - len(self._open))
            names, self._to_launch = self._to_launch[:room], self._to_launch[room:]
            tasks = [self._task(name, offer.slave_id) for name in names]
            driver.launchTasks(offer.id, tasks, mesos_pb2.Filters(refuse_seconds=0.1))

    def statusUpdate(self, driver, status):
        name, state = status.task_id.value, mesos_pb2.TaskState.Name(status.state)
        say("update", task=name, state=state, message=status.message)
        if name in self._open and state == "TASK_RUNNING" and has_executor(name):
            self._asked[name] = status.slave_id
            self.ask(driver)
        if name in self._open and state in ENDED:
            del self._open[name]
            if not self._open and not self._to_launch:
                self.done.set()

    def frameworkMessage(self, driver, executor_id, slave_id, message):
        name = message.decode().rpartition("echo of ")[2]
        if self._asked.pop(name, None):
            say("echo", task=name)
            driver.killTask(mesos_pb2.TaskID(value=name))

    def ask(self, driver):
        for name, slave_id in list(self._asked.items()):
            executor_id = mesos_pb2.ExecutorID(value="e-" + name)
            driver.sendFrameworkMessage(executor_id, slave_id, name.encode())

    def _task(self, name, slave_id):
        self._open[name] = True
        task = mesos_pb2.TaskInfo(name=name)
        task.task_id.value = name
        task.slave_id.value = slave_id.value
        add_resources(task, MEM_MIB)
        if has_executor(name):
            task.executor.executor_id.value = "e-" + name
            task.executor.command.value = self._executor
            task.data = b"wait"
            add_resources(task.executor, EXECUTOR_MEM_MIB)
        else:
            task.command.value = "echo %s >> %s; sleep %s" % (name, self._ledger, LASTS_S)
        return task


def add_resources(owner, mem_mib):
    for name, amount in (("cpus", CPUS), ("mem", mem_mib)):
        resource = owner.resources.add(name=name, type=mesos_pb2.Value.SCALAR)
        resource.scalar.value = amount


def main():
    master, count, ledger, executor = sys.argv[1:]
    scheduler = CountingScheduler(int(count), ledger, executor)
    info = mesos_pb2.FrameworkInfo(user="", name="libmesos", failover_timeout=60, checkpoint=True)
    driver = mesos.scheduler.MesosSchedulerDriver(scheduler, info, master)
    driver.start()
    while not scheduler.done.wait(ASK_AGAIN_S):
        scheduler.ask(driver)
    say("done")
    driver.stop()
    driver.join()


if __name__ == "__main__":
    main()
