"""Reports about outputs and the command line."""

import json
import signal
import subprocess

from tests.integration.reported.reports import Seen, User, report
from trimast.jobs import Job, JobFailed


@report(1)
def a_job_has_only_its_own_output(user: User) -> Seen:
    old = "echo OLD; test $TRIMAST_ATTEMPT -ge 1"
    user.trimast("submit", "--name", "sum", "--retries", "2", "--wait", "--", "sh", "-c", old)
    user.trimast("job", "forget", "sum")
    user.trimast("submit", "--name", "sum", "--wait", "--", "echo", "NEW")
    return Seen(user.trimast("job", "logs", "sum"), "NEW\n")


@report(2)
def long_output_is_whole_or_an_error(user: User) -> Seen:
    """The slow output is rotated in time, and the quick one is not."""
    slowly = "for i in 1 2 3; do seq 1000000; sleep 1.5; done"
    user.trimast("submit", "--name", "slow", "--wait", "--", "sh", "-c", slowly)
    user.trimast("submit", "--name", "quick", "--wait", "--", "seq", "9000000")
    whole = "\n".join(map(str, range(1, 1_000_001))) + "\n"
    masters = tuple(user.cluster.master_addresses)
    is_whole = Job("slow", masters).outputs() == {0: 3 * whole.encode()}
    try:
        lines = len(Job("quick", masters).outputs()[0].splitlines())
    except JobFailed as error:
        return Seen((is_whole, "quick.0 lacks" in str(error)), (True, True))
    return Seen((is_whole, lines), (True, 9_000_000))


@report(11)
def a_job_without_a_client_is_cancelled(user: User) -> Seen:
    """The client's reader has exited, its terminal is closed, or it is terminated."""
    endless = user.command("run", "--", "sh", "-c", "while :; do date; sleep 0.2; done")
    with subprocess.Popen(endless, stdout=subprocess.PIPE) as run:
        assert run.stdout is not None
        run.stdout.readline()
        run.stdout.close()
    for number in (signal.SIGHUP, signal.SIGTERM):
        with subprocess.Popen(endless, stdout=subprocess.PIPE) as run:
            assert run.stdout is not None
            run.stdout.readline()
            run.send_signal(number)
    states = [row["state"] for row in json.loads(user.trimast("jobs", "--completed", "--json"))]
    return Seen(states, ["cancelled"] * 3)


@report(10)
def lines_end_only_at_line_breaks(user: User) -> Seen:
    file = user.cluster.directory / "lines"
    file.write_bytes("a\fb\nc\u2028d\n".encode())
    user.trimast("submit", "--name", "each", "--each-line", str(file), "--", "true", "{}")
    return Seen(Job("each", tuple(user.cluster.master_addresses)).progress.count, 2)


@report(12)
def an_option_adds_to_the_variables_of_the_file(user: User) -> Seen:
    file = user.cluster.directory / "job.toml"
    file.write_text('command = "echo $A $B"\nenv = {A = "1", B = "2"}')
    user.trimast("submit", str(file), "--env", "B=3", "--wait")
    return Seen(user.trimast("job", "logs", "last"), "1 3\n")


@report(13, agents=2)
def logs_are_followed_from_before_the_start_to_the_end(user: User) -> Seen:
    """The first job takes all processors for a while."""
    user.trimast("submit", "--count", "2", "--cpus", "4", "--", "sleep", "3")
    command = ("sh", "-c", "for i in 1 2 3; do echo $i; sleep 1; done")
    user.trimast("submit", "--name", "slow", "--", *command)
    follow = user.command("task", "logs", "--follow", "slow.0.0")
    done = subprocess.run(follow, capture_output=True, text=True, check=False)
    return Seen((done.returncode, done.stdout, done.stderr), (0, "1\n2\n3\n", ""))


@report(19, agents=2)
def listings_say_what_is(user: User) -> Seen:
    user.trimast("submit", "--name", "bad", "--wait", "--", "sh", "-c", "echo why >&2; exit 3")
    user.trimast("submit", "--name", "large", "--cpus", "99", "--", "true")
    agent = json.loads(user.trimast("agents", "--json"))[0]["id"]
    user.trimast("agent", "drain", agent, "--wait")
    states = {row["id"]: row["state"] for row in json.loads(user.trimast("agents", "--json"))}
    shown = json.loads(user.trimast("job", "show", "bad", "--json"))
    seen = (
        states[agent],
        user.trimast("job", "logs", "bad"),
        "no agent can ever run it" in user.trimast("jobs"),
        shown["failures"][0]["number"],
        type(shown["job"]["submitted_at_ms"]),
    )
    logs = "why\ntrimast: instance 0 failed; see: trimast job attempts bad\n"
    return Seen(seen, ("draining", logs, True, 0, int))
