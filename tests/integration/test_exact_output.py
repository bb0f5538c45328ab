"""A reader gets what the deciding attempt has written, on a cluster with default settings."""

import json
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, WAIT_MAX_S, JoinedCluster
from tests.harness.conditions import eventually

pytestmark = pytest.mark.timeout(300)
FIRST_ATTEMPT_WAITS = 'test "${MESOS_TASK_ID##*.}" != 0 || sleep 600'


@pytest.fixture(scope="module")
def cluster():
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        directory.chmod(0o755)
        cluster = stack.enter_context(closing(JoinedCluster(directory, separates_users=True)))
        cluster.agent_settings["served_users"] = ["ann"]
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        for user in ("ann", "bob"):
            cluster.log_in(user, "developer")
        yield cluster


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_through_restart(cluster, reader, name):
    """Restart a job after three lines of a reader. Return its exit code, stdout and stderr."""
    with reader, ExitStack() as stack:
        stack.callback(reader.kill)
        reader.stdin.close()
        first = "".join(reader.stdout.readline() for _ in range(3))
        cluster.run("job", "restart", find_job(cluster, name), user="ann")
        rest = reader.stdout.read()
        return reader.wait(WAIT_MAX_S), first + rest, reader.stderr.read()


def find_job(cluster, prefix):
    """Return the whole name of the job that begins with a prefix."""
    listings = (cluster.run("jobs", "--json", *more, user="ann") for more in ((), ("--completed",)))
    names = (job["name"] for listing in listings for job in json.loads(listing))
    return next(name for name in names if name.startswith(prefix))


@pytest.mark.parametrize("follows_logs", [False, True])
@pytest.mark.parametrize("is_equal", [True, False])
def test_a_restart_repeats_no_rows(cluster, follows_logs, is_equal):
    name = f"rows-{follows_logs:d}{is_equal:d}"
    second = "echo 2" if is_equal else "echo 2.${MESOS_TASK_ID##*.}"
    job = (
        "--name",
        name,
        "--",
        "sh",
        "-c",
        f"echo 1; {second}; echo 3; {FIRST_ATTEMPT_WAITS}; seq 4 6",
    )
    if follows_logs:
        cluster.run("submit", *job, user="ann")
        reader = cluster.begin("logs", "--follow", name, user="ann")
    else:
        reader = cluster.begin("run", *job, user="ann")
    code, output, errors = read_through_restart(cluster, reader, name)
    if is_equal:
        assert (code, output) == (0, "1\n2\n3\n4\n5\n6\n"), errors
    else:
        assert (code, "different output" in errors) == (1, True), errors
        assert cluster.run("logs", find_job(cluster, name), user="ann") == "1\n2.1\n3\n4\n5\n6\n"


def test_writing_to_a_stream_by_its_name_erases_nothing(cluster):
    script = "echo a; echo b > /dev/stdout; echo c >&2; echo d | tee /dev/stderr"
    cluster.run("submit", "--wait", "--name", "named", "--", "sh", "-c", script, user="ann")
    assert cluster.run("logs", "named", user="ann") == "a\nb\nd\n"
    assert cluster.run("logs", "--stderr", "named", user="ann") == "c\nd\n"


def test_a_program_that_opens_its_stream_by_name_erases_nothing(cluster):
    Path("rows.py").write_text('print("a", flush=True)\nopen("/dev/stdout", "w").write("b\\n")\n')
    cluster.run("submit", "--wait", "--name", "opened", "--", "python3", "rows.py", user="ann")
    assert cluster.run("logs", "opened", user="ann") == "a\nb\n"


@pytest.mark.parametrize(("data", "code"), [("rows\n", 2), ("", 0)])
def test_an_array_is_refused_data_on_stdin(cluster, data, code):
    with cluster.begin("run", "--count", "2", "--", "wc", "-l", user="ann") as run:
        _, errors = run.communicate(data, timeout=WAIT_MAX_S)
    assert (run.returncode, "cannot read the data on stdin" in errors) == (code, bool(data))


def test_an_array_fails_if_data_arrives_on_stdin_while_it_runs(cluster):
    job = ("--name", "late", "--count", "2", "--", "sh", "-c", FIRST_ATTEMPT_WAITS)
    with cluster.begin("run", *job, user="ann") as run, ExitStack() as stack:
        stack.callback(run.kill)
        assert eventually(lambda: cluster.run("tasks", user="ann").count("running") == 2)
        run.stdin.write("rows\n")
        run.stdin.flush()
        cluster.run("job", "restart", find_job(cluster, "late"), user="ann")
        _, errors = run.communicate(timeout=WAIT_MAX_S)
    assert (run.returncode, "cannot read the data on stdin" in errors) == (1, True), errors


def test_writing_to_the_descriptor_of_a_shell_erases_nothing(cluster):
    script = "echo a; echo b > /proc/$$/fd/1"
    assert cluster.run("run", "--", "sh", "-c", script, user="ann") == "a\nb\n"


def test_known_hidden_files_are_results_and_the_others_are_named(cluster):
    script = "mkdir .hydra .aws; echo 1 | tee .RData .hydra/config.yaml .aws/credentials .own"
    cluster.run("submit", "--wait", "--name", "hidden", "--", "sh", "-c", script, user="ann")
    with cluster.begin("job", "fetch", "hidden", user="ann") as fetch:
        _, errors = fetch.communicate(timeout=WAIT_MAX_S)
    fetched = {
        str(path.relative_to("hidden/0")) for path in Path("hidden/0").rglob("*") if path.is_file()
    }
    assert fetched == {".RData", ".hydra/config.yaml", "stdout", "stderr"}
    assert "such files: .aws, .own" in errors.replace(" and", ","), errors
    cluster.run("job", "fetch", "hidden", "own", "--file", ".own*", user="ann")
    assert Path("own/0/.own").read_text() == "1\n"


def test_the_last_line_of_a_slurm_script_appears_once_and_describes_its_failure(cluster):
    Path("job.sh").write_text(
        "#!/bin/sh\n#SBATCH --output=out.txt\necho first\necho last >&2\nexit 3\n"
    )
    with cluster.begin("run", "--name", "script", "job.sh", user="ann") as run:
        output, errors = run.communicate(timeout=WAIT_MAX_S)
    assert (run.returncode, output, "last" in errors.split()) == (3, "first\nlast\n", False), errors
    name = find_job(cluster, "script")
    shown = json.loads(cluster.run("job", "show", name, "--json", user="ann"))
    assert shown["failures"][-1]["last_error_line"] == "last"


def test_other_users_learn_nothing_from_a_generated_name(cluster):
    Path("job.toml").write_text('command = "PGPASSWORD=hunter2 true"\n')
    cluster.run("submit", "--wait", "job.toml", user="ann")
    assert "job-" in cluster.run("jobs", "--completed", "--all", user="bob")
    for listing in (("jobs", "--all"), ("tasks",)):
        assert "hunter2" not in cluster.run(*listing, "--completed", "--json", user="bob")
