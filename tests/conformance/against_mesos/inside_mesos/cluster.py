"""Runs a master and agents of Mesos in this process, until it is killed. For Python 2.7.

The driver of Mesos contains both, and starts them if its master is "local".
"""

import ctypes
import os
import time

import mesos.interface
import mesos.scheduler
from mesos.interface import mesos_pb2
from mesos.scheduler import _scheduler

PORT = os.environ["LIBPROCESS_PORT"]
del os.environ["LD_LIBRARY_PATH"]  # Needed until here, and harmful to tasks.


class String(ctypes.Structure):
    _fields_ = [("data", ctypes.c_void_p), ("size", ctypes.c_size_t), ("own", ctypes.c_char * 16)]


class Option(ctypes.Structure):
    _fields_ = [("is_none", ctypes.c_int), ("value", String)]


# Calls process::initialize("master", None, None), as mesos-master does. Otherwise, the paths would
# begin with /master.
name, none = Option(0), Option(1)
name.value.own, name.value.size = b"master", 6
name.value.data = ctypes.addressof(name) + Option.value.offset + String.own.offset
initialize = (
    "_ZN7process10initializeERK6OptionINSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEEEES9_S9_"
)
getattr(ctypes.CDLL(_scheduler.__file__), initialize)(*map(ctypes.byref, (name, none, none)))

# The driver itself is not started, so there is no framework.
driver = mesos.scheduler.MesosSchedulerDriver(
    mesos.interface.Scheduler(), mesos_pb2.FrameworkInfo(user="", name=""), "local"
)
while not os.path.exists(os.environ["AGENT_DIES_WITH"]):
    time.sleep(0.1)

# Calls process::terminate on the agent. For the master, that is the same as its death.
library, agent = ctypes.CDLL(_scheduler.__file__), ctypes.create_string_buffer(1024)
library._ZN7process4UPIDC1EPKc(agent, ("slave(1)@127.0.0.1:" + PORT).encode())
library._ZN7process9terminateERKNS_4UPIDEb(agent, True)
while True:
    time.sleep(60)
