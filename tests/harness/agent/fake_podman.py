"""Imitates the podman commands that an agent uses, and the OCI runtime: run it as `podman`.

Each container is a session of processes with a monitor, like conmon, and so survives `podman run`.
Its state is in $HOME/podman, a directory for each, and in $HOME/runtime, a file for each. The image
"good" exists, "far" can be pulled, "bad" cannot run, and "deaf" never starts.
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
VALUES = {"--root"}


def main(words: list[str]) -> int:
    HOME.mkdir(exist_ok=True)
    RUNTIME.mkdir(exist_ok=True)
    with (HOME / "calls").open("a") as calls:
        calls.write(json.dumps(words) + "\n")
    if (HOME / "broken").exists() and "run" not in words:
        return fail("podman is broken")
    while words[0].startswith("--"):
        del words[: 2 if words[0] in VALUES else 1]
    if words[0] in {"container", "image"}:
        words[:2] = [f"{words[0]}_{words[1]}"]
    options = [word for word in words[1:] if word.startswith("--")]
    names = [word for word in words[1:] if not word.startswith("--")]
    match words[0]:
        case "version":
            say("fake")
        case "info" if "GraphRoot" in options[0]:
            say("/proc")  # Syncing it takes no time.
        case "info":
            say(str(PROGRAM))  # The path of the runtime.
        case "delete":
            delete(names[0])
        case "monitor":
            monitor(names[0], Path(names[1]), words[3:])
        case "image_inspect" if "{{.Digest}}" in options[0]:
            # As after a build on this machine, no registry has the main digest.
            say(f"sha256:{'0' * 64} docker.io/library/{names[0]}@{DIGEST}")
            if (HOME / "indexed").exists():
                say(f" docker.io/library/{names[0]}@{INDEX}")
        case "manifest":
            return inspect_manifest(words[-1])
        case "image_exists" | "image_inspect":
            is_pulled = id_of(names[0]) == "far" and (HOME / "pulled").exists()
            is_present = is_pulled or id_of(names[0]) in {"good", "bad", "deaf"}
            if not is_present:
                return 1
            say(f"{id_of(names[0])} docker.io/library/{id_of(names[0])}:latest")
        case "images":
            say(json.dumps(list_images()))
        case "save" if (HOME / "damaged").exists():
            return fail("file integrity checksum failed")
        case "save" if (HOME / "full").exists():
            return fail("write /var/tmp/1: no space left on device")
        case "untag" | "save":
            pass
        case "rmi":
            (HOME / "pulled").unlink()
        case "pull" if (HOME / "offline").exists():
            return fail("the registry is unreachable")
        case "pull" if names[0].endswith(INDEX) and (HOME / "throttled_pull").exists():
            return fail("too many requests")
        case "pull":
            if id_of(names[0]) not in {"good", "far"}:
                return fail("no such image anywhere")
            if id_of(names[0]) == "far":
                (HOME / "pulled").touch()
            say(id_of(names[0]))
        case "run":
            return run(words[1:])
        case "container_exists":
            return 0 if (HOME / names[0]).exists() else 1
        case "container_inspect":
            return inspect(names[0])
        case "ps":
            wanted = options[1].removeprefix("--filter=label=")
            known = {path.name: labels_of(path) for path in HOME.iterdir() if path.is_dir()}
            owned = {n: found for n, found in known.items() if wanted in map("=".join, found)}
            say(json.dumps([{"Names": [n], "Labels": dict(f)} for n, f in owned.items()]))
        case "rm":
            remove(names[0])
        case "kill":
            signal_all(names[0], signal.SIGTERM)
        case "pause":
            signal_all(names[0], signal.SIGSTOP)
        case "unpause":
            signal_all(names[0], signal.SIGCONT)
        case other:
            return fail(f"unknown command {other}")
    return 0


def id_of(image: str) -> str:
    image = image.removesuffix(f"@{INDEX}")
    return image.rpartition("/")[2].removesuffix(":latest").removesuffix(f"@{DIGEST}")


def list_images() -> list[dict[str, object]]:
    present = ["good"]
    if (HOME / "pulled").exists():
        present.append("far")
    tag = "mine" if (HOME / "tagged").exists() else "latest"
    return [
        {
            "Id": name,
            "Names": [f"docker.io/library/{name}:{tag}"],
            "Containers": int((HOME / "used").exists()),
        }
        for name in present
    ]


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
        return fail("this image cannot be run", 125)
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
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: signal_all(place.name, number))
    with suppress(FileNotFoundError):  # The container was removed.
        wait_for(RUNTIME / place.name, place)
        (place / "started").touch()
        wait_for(place / "exit", place)
        return int((place / "exit").read_text())
    return 137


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


def remove(name: str) -> None:
    if (HOME / name / "started").exists():  # Like podman, it relies on its own record.
        delete(name)
    # It is only moved away, because its monitor may still write to the directory.
    gone = HOME.parent / f"gone-{name}-{os.getpid()}"
    with suppress(FileNotFoundError):
        (HOME / name).rename(gone)


def delete(name: str) -> None:
    signal_all(name, signal.SIGKILL)
    (RUNTIME / name).unlink(missing_ok=True)


def inspect_manifest(name: str) -> int:
    """Respond like podman 4.3, which takes credentials only from Docker's settings."""
    credentials = Path(os.environ.get("DOCKER_CONFIG", HOME), "config.json")
    if (HOME / "private").exists() and not credentials.exists():
        return fail("authentication required")
    if name.endswith(DIGEST) or not (HOME / "indexed").exists():
        return fail("Treating single images as manifest lists is not implemented")
    if (HOME / "throttled_manifest").exists():
        return fail("too many requests")
    say(json.dumps({"manifests": [{}]}))
    return 0


def inspect(name: str) -> int:
    place = HOME / name
    if not place.exists():
        return fail(f"no such container {name}")
    exited, started = ((place / file).exists() for file in ("exit", "started"))
    state = {
        "Status": "exited" if exited else "running" if started else "created",
        "StartedAt": "2026-01-01" if started else "0001-01-01T00:00:00Z",
        "ExitCode": int((place / "exit").read_text()) if exited else 0,
        "OOMKilled": (HOME / "oom").exists(),
    }
    network = {"IPAddress": (place / "address").read_text()}
    image_id = (place / "image").read_text()
    image = {"Image": image_id, "ImageName": f"docker.io/library/{image_id}:latest"}
    say(json.dumps([{"State": state, "NetworkSettings": network, **image}]))
    return 0


def labels_of(place: Path) -> list[list[str]]:
    labels: list[list[str]] = json.loads((place / "labels").read_text())
    return labels


def signal_all(name: str, number: int) -> None:
    with suppress(FileNotFoundError, ProcessLookupError):
        os.killpg(int((RUNTIME / name).read_text()), number)


def say(text: str) -> None:
    sys.stdout.write(text + "\n")


def fail(why: str, code: int = 125) -> int:
    sys.stderr.write(f"Error: {why}\n")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
