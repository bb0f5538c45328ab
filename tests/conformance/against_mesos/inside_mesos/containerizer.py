"""Replaces `mesos-containerizer launch`: runs an executor, and records how it exited."""

import json
import os


def setting(name: str) -> str:
    return os.environ["MESOS_CONTAINERIZER_" + name]


os.close(int(setting("PIPE_WRITE")))
os.read(int(setting("PIPE_READ")), 1)  # The agent's sign to begin.
info = json.loads(setting("LAUNCH_INFO"))
os.chdir(info.get("working_directory", "."))
env = {"PATH": os.defpath}
env |= {each["name"]: each.get("value", "") for each in info["environment"]["variables"]}
command = info["command"]
argv = ["/bin/sh", "-c", command["value"]]
if not command.get("shell", True):
    argv = [command["value"], *command["arguments"][1:]]
pid = os.fork()
if pid == 0:
    os.execve(argv[0], argv, env)
status = os.waitpid(pid, 0)[1]
with open(setting("RUNTIME_DIRECTORY") + "/status", "w") as file:
    file.write(str(status))
