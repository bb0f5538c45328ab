"""Runs and lists containers for `fake_podman.sh`, which handles all other commands itself.

Each container is a session of processes with a monitor, like conmon, and so survives `podman run`.
"""

import json
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

HOME = Path(os.environ["HOME"]) / "podman"
RUNTIME = HOME.with_name("runtime")
PROGRAM = HOME.with_name("fake")
DIGEST = "sha256:" + "a" * 64
INDEX = "sha256:" + "b" * 64


def main(command: str, words: list[str]) -> int:
    if command == "run":
        return run(words)
    if command == "monitor":
        monitor(words[0], Path(words[1]), words[2:])
    else:
        list_containers(words[1].removeprefix("--filter=label="))
    return 0


def list_containers(label: str) -> None:
    known = {path.name: labels_of(path) for path in HOME.iterdir() if path.is_dir()}
    owned = [
        {"Names": [name], "Labels": dict(labels)}
        for name, labels in known.items()
        if label in map("=".join, labels)
    ]
    json.dump(owned, sys.stdout)


def run(words: list[str]) -> int:
    given: dict[str, str] = {}
    labels: list[list[str]] = []
    entry: list[str] = []
    sandbox = "."
    while words[0].startswith("--"):
        name, _, value = words.pop(0).partition("=")
        given[name] = value
        if name == "--env":
            os.environ.update([pair_of(value)])
        if name == "--mount" and value.endswith(",dst=/mnt/mesos/sandbox"):
            sandbox = value.partition("src=")[2].partition(",")[0]
        if name == "--label":
            labels.append(value.split("=", 1))
        if name == "--entrypoint":
            entry = [value]
    lines = Path(given["--env-file"]).read_text().splitlines()
    os.environ.update(map(pair_of, lines))
    image, *arguments = words
    place = HOME / given["--name"]
    place.mkdir()
    (place / "labels").write_text(json.dumps(labels))
    (place / "image").write_text(image)
    (place / "address").write_text("10.88.0.2" if given["--network"] == "bridge" else "")
    if image == "bad":
        sys.stderr.write("Error: this image cannot be run\n")
        return 125
    if image == "deaf":
        time.sleep(60)
    Path(given["--cidfile"]).write_text(place.name)
    if (monitor_pid := os.fork()) == 0:
        os.setsid()
        if (HOME / "oom_in_cwd").exists():
            Path("oom").touch()  # As conmon 2.1 does.
        os.chdir(sandbox)
        own = ("monitor", place.name, given["--pidfile"])
        os.execv(PROGRAM, [str(PROGRAM), *own, *entry, *arguments])
    Path(given["--conmon-pidfile"]).write_text(str(monitor_pid))
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGWINCH):
        signal.signal(number, lambda number, _: signal_all(place.name, number))
    with suppress(FileNotFoundError):  # The container was removed.
        wait_for(RUNTIME / place.name, place)
        (place / "started").touch()
        while not (HOME / "terminated_early").exists():
            if (place / "exit").exists():
                return finish(place)
            place.stat()
            time.sleep(0.01)
        return 0  # As podman 4.3 does on a SIGTERM before it forwards signals.
    return 137


def finish(place: Path) -> int:
    """Return the exit code of `podman run` for a container that has exited."""
    if (HOME / "terminated_late").exists():
        return 0  # The same SIGTERM, for a container that was quicker.
    exit_code = int((place / "exit").read_text())
    if "PROFILE" in os.environ:
        profile = b"" if (HOME / "disk_full").exists() else b"profile"
        Path(os.environ["PROFILE"]).write_bytes(profile)
    return exit_code


def wait_for(file: Path, place: Path) -> None:
    while not file.exists():
        place.stat()
        time.sleep(0.01)


def pair_of(line: str) -> tuple[str, str]:
    name, _, value = line.partition("=")
    return name, value


def monitor(name: str, pid_file: Path, command: list[str]) -> None:
    place = HOME / name
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    pid = os.fork()
    if pid == 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.setsid()
        (RUNTIME / name).write_text(str(os.getpid()))
        pid_file.with_suffix(".part").write_text(str(os.getpid()))
        pid_file.with_suffix(".part").rename(pid_file)
        os.execvp(command[0], command)
    _, status = os.waitpid(pid, 0)
    code = os.waitstatus_to_exitcode(status)
    with suppress(FileNotFoundError):
        (place / "part").write_text(str(code if code >= 0 else 128 - code))
        (place / "part").rename(place / "exit")
    os._exit(0)


def labels_of(place: Path) -> list[list[str]]:
    labels: list[list[str]] = json.loads((place / "labels").read_text())
    return labels


def signal_all(name: str, number: int) -> None:
    with suppress(FileNotFoundError, ProcessLookupError):
        os.killpg(int((RUNTIME / name).read_text()), number)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
