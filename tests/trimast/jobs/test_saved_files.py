"""Files as people save them give the result of clean ones, or a message that names the cause."""

import io
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.job_output import run
from tests.harness.clients.python_projects import write_files
from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli.job.item_files import read_rows
from trimast.cli.job.scripts import prepare_job
from trimast.cli.machines.token_input import read_token
from trimast.jobs.slurm.terms import read_directives
from trimast.model.identity import IdentityKind
from trimast.model.jobs.info import run_info, task_of
from trimast.model.jobs.secrets import to_variable
from trimast.model.join_token import JoinToken
from trimast.model.store_credentials import parse_credentials

CITIES = ["[Berlin] [0.1]\n", "[Rome] [0.5]\n"]
ROWS = ("--", "echo", "[{city}]", "[{rate}]")


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    copy = shutil.copytree(Path(__file__).with_name("saved_files"), tmp_path / "files")
    monkeypatch.chdir(copy)
    return copy


def submit(served: ServedCluster, *arguments: str) -> Any:
    options = ("--name=job", "--project=none", f"--master={served.address}")
    return run("submit", *options, *arguments)


def execute(served: ServedCluster, *arguments: str) -> list[str]:
    """Submit a job, run the command of each instance here, and return their outputs."""
    result = submit(served, *arguments)
    assert result.exit_code == 0, result.output
    [record] = served.core.registry.jobs.records.values()
    job = record.info
    outputs = []
    for number in range(job.count):
        task = task_of(job, number, 0, job.run.template.agent_id)
        command = run_info(job, number, 0, task).command
        words = ["sh", "-c", command.value] if command.shell else command.arguments
        variables = {**os.environ, "MESOS_SANDBOX": os.getcwd(), **dict(command.environment)}
        outputs.append(subprocess.check_output(words, env=variables, text=True))
    return outputs


@pytest.mark.parametrize("file", ["items-notepad.txt", "items-blank-lines.txt"])
def test_lines(served: ServedCluster, file: str) -> None:
    assert execute(served, "--each-line", file, "--", "echo", "[{}]") == ["[a.txt]\n", "[b.txt]\n"]


@pytest.mark.parametrize(
    "file",
    [
        "rows-semicolons.csv",
        "rows-tabs.tsv",
        "rows-empty.csv",
        "rows-trailing-comma.csv",
        "rows-title.csv",
        "rows-capitals.csv",
    ],
)
def test_rows(served: ServedCluster, file: str) -> None:
    assert execute(served, "--each-row", file, *ROWS) == CITIES


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("sep=;\rCity;Learning Rate\rRome;0,5\r", ["Rome", "0,5"]),
        ('Runs\n\n,city,learning_rate\n, Rome ," 5 "\n', ["Rome", " 5 "]),
        ('# a, b\n"city"|"learning_rate"\nRome|""\n', ["Rome", ""]),
        ('"","City","Learning.Rate"\n"1","Rome",0.5\n', ["Rome", "0.5"]),
        ('"city"\t"learning_rate"\n"1"\t"Rome"\t0.5\n', ["Rome", "0.5"]),
        ("city,PATH,n,n,learning_rate\nRome,/,1,2,5\n", ["Rome", "5"]),
    ],
)
def test_other_layouts_of_rows(text: str, values: list[str]) -> None:
    file = io.BytesIO(text.encode())
    file.name = "rows.csv"
    names = ["city", "learning_rate"]
    assert read_rows(file, names) == [dict(zip(names, values, strict=True))]


@pytest.mark.parametrize(
    ("arguments", "outputs"),
    [
        ("--each-row=rows-from-pandas.csv echo {sample} {rate}", ["a 0.1\n", "b 0.5\n"]),
        ("--each-row=rows-unused-column.csv echo {sample}", ["a\n", "b\n"]),
        ("--each-row=rows-with-total.csv echo {reads}", ["120\n", "80\n", "200\n"]),
        ("--each-line=items-trailing-spaces.txt echo {}.txt", ["alpha.txt\n", "beta.txt\n"]),
        ("--each-row=rows-from-pandas.csv --env=rate printenv rate", ["0.1\n", "0.5\n"]),
        ("--grid=lr=1,2 --env=lr printenv lr", ["1\n", "2\n"]),
        ("--grid=lr=1,2 bash show.sh", ["1\n", "2\n"]),
        ("--each-line=items-notepad.txt --env=TRIMAST_ITEM true", ["", ""]),
    ],
)
def test_an_input_reaches_its_destination(
    served: ServedCluster, arguments: str, outputs: list[str]
) -> None:
    Path("show.sh").write_text('echo "$lr"')
    assert execute(served, *arguments.split()) == outputs


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("--each-row=rows-with-total.csv echo out/{sample}", "line 4 .* empty cell .* sample"),
        ("--grid=lr=0.001,0.5 python3 train.py", "nothing uses the parameter lr.*--env lr"),
        ("--grid=lr=1,2 --grid=n=1,2 echo {lr}", "nothing uses the parameter n"),
        ("--each-row=rows-from-pandas.csv python3 train.py", "nothing uses the columns"),
        ("--each-row=rows-from-pandas.csv --env=ratio true", "neither a column nor set"),
        ("--each-line=items-notepad.txt python3 train.py", "nothing uses the items"),
        ("sweep.toml", "nothing uses the parameter lr"),
        ("--each-row=rows-from-pandas.csv echo {rate} m-{epoch}.pt", "--grid 'epoch={epoch}'"),
        ("--each-row=rows-from-pandas.csv echo {rate} m-{rates}.pt", "--grid 'rates={rates}'"),
    ],
)
def test_an_input_without_a_destination_is_refused(
    served: ServedCluster, arguments: str, cause: str
) -> None:
    Path("train.py").write_text("print({'lr': 0.1})")
    Path("sweep.toml").write_text('command = "true"\ngrid.lr = [1, 2]\n')
    result = submit(served, *arguments.split())
    assert result.exit_code
    assert re.search(cause, result.stderr), result.stderr
    assert not served.core.registry.jobs.records


@pytest.mark.parametrize("options", ["-o pipefail", "-euo pipefail", "--norc -e"])
def test_a_shell_with_options_passes_an_item_to_its_script(
    served: ServedCluster, options: str
) -> None:
    write_files(Path(), {"step.sh": 'echo "[$1]"', "items": "a b"})
    code = f"bash {options} step.sh {{}}"
    assert submit(
        served, "--each-line=items", "--", "sh", "-c", f"bash {options} -c {{}}"
    ).exit_code
    assert execute(served, "--each-line=items", "--", "sh", "-c", code) == ["[a b]\n"]


def test_a_null_field_counts_as_absent(served: ServedCluster) -> None:
    result = run("submit", f"--master={served.address}", "--dry-run", "null-name.jsonl")
    assert '"name": "true-' in result.stdout


def test_braces_of_other_languages_are_no_columns(served: ServedCluster) -> None:
    code = """x=1; echo {city} ${x} '{"a":{}}' 'HEAD^{tree}' 'a{2}' | awk '{print}'"""
    outputs = execute(served, "--each-row=rows-tabs.tsv", "--", "sh", "-c", code)
    assert outputs[0] == 'Berlin 1 {"a":0} HEAD^{tree} a{2}\n'


def test_the_remedy_for_literal_braces_works(served: ServedCluster) -> None:
    arguments = ("--each-row=rows-missing-column.csv", "--grid=rate={rate}", *ROWS)
    assert execute(served, *arguments)[0] == "[Berlin] [{rate}]\n"


@pytest.mark.parametrize(
    ("command", "output"),
    [
        ("-- bash plain-crlf.sh", "8\n"),
        ("job-bom.toml", "42\n"),
        ("JOB.TOML", "42\n"),
    ],
)
def test_scripts_and_job_files(served: ServedCluster, command: str, output: str) -> None:
    assert execute(served, *command.split()) == [output]


def test_a_script_without_an_interpreter_runs_in_bash() -> None:
    Path("count.sh").write_text("echo {1..3}\n")
    job = prepare_job({"command": ["count.sh"]}, [], is_local=False, is_interactive=True).job
    assert job.command is not None
    assert subprocess.check_output(job.command, text=True) == "1 2 3\n"


def test_an_r_script_gets_its_interpreter() -> None:
    Path("a.R").write_text("cat(42)\n")
    job = prepare_job({"command": ["a.R"]}, [], is_local=False, is_interactive=True).job
    assert (job.command, job.files) == (["Rscript", "a.R"], ["a.R"])


def test_numbers_in_a_job_file_keep_their_digits(served: ServedCluster) -> None:
    Path("job.toml").write_text('command = "echo {v}"\ncpus = 0.10\ngrid.v = [20.04, 22.10]\n')
    assert execute(served, "job.toml") == ["20.04\n", "22.10\n"]


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (("--each-line=items-utf16.txt", "echo", "{}"), "save the file as UTF-8"),
        (("--each-row=items-utf16.txt", "true"), "save the file as UTF-8"),
        (("items-utf16.txt",), "save the file as UTF-8"),
        (("--each-row=rows-missing-column.csv", *ROWS), "rate is not a column"),
        (("job.yaml",), "job files are TOML"),
        (("n.ipynb",), "jupyter execute"),
        (("a.lua",), "put its interpreter before it"),
        (("--array=1-99999999999", "true"), "at most 100000 indexes"),
    ],
)
def test_a_refusal_names_the_cause(
    served: ServedCluster, arguments: tuple[str, ...], cause: str
) -> None:
    Path("n.ipynb").write_text("{}")
    Path("a.lua").write_text("print(42)")
    result = submit(served, *arguments)
    assert result.exit_code
    assert cause in result.stderr


@pytest.mark.parametrize(
    ("arguments", "parts", "limit"),
    [
        ("--each-row=big true", [("a,b\n", 1), ("1,2\n", 2_000_000)], "100,000 rows"),
        ("--each-row=big true", [("a,b\n", 1), ("1,2,3,4\n", 2_000_000)], "100,000 rows"),
        ("--each-line=big true", [("ab\n", 2_000_000)], "1,000,000 rows"),
        ("big.toml", [("a = ", 1), ("[", 5_000), ("]", 5_000)], "64 levels"),
        ("big.toml", [("a.", 500), ("a = 1", 1)], "64 levels"),
        ("big.jsonl", [('{"a":', 5_000), ("1", 1), ("}", 5_000)], "64 levels"),
        ("big.jsonl", [("{}\n", 2_000_000)], "100,000 lines"),
        ("big.toml", [('command = "true"\nenv.A = "', 1), ("x", 3_000_000), ('"', 1)], "1 MiB"),
    ],
)
def test_input_past_a_limit_is_refused_with_little_memory(
    served: ServedCluster, arguments: str, parts: list[tuple[str, int]], limit: str
) -> None:
    words = arguments.split()
    Path(words[0].rpartition("=")[2]).write_text("".join(text * count for text, count in parts))
    command = [sys.executable, "-m", "trimast.cli", "submit", f"--master={served.address}", *words]
    capped = ["sh", "-c", f'ulimit -v {600 * 1024} && exec "$@"', "sh", *command]
    result = subprocess.run(capped, capture_output=True, text=True, check=False)
    assert result.returncode
    assert limit in result.stderr


def test_a_token_may_follow_a_bom_and_blank_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    token = JoinToken(IdentityKind.AGENT, bytes(20), bytes(16), ("127.0.0.1:5050",))
    data = f"\ufeff\r\n\r\n{token}\r\n".encode()
    Path("token").write_bytes(data)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
    assert read_token("token") == read_token("-") == token


@pytest.mark.parametrize(
    ("text", "value"),
    [("=abc  # comment", "abc"), (' = "a #b" # "c"', "a #b"), ("=a#b", "a#b"), ("='a'\r", "a")],
)
def test_credentials_may_have_comments(text: str, value: str) -> None:
    assert parse_credentials(f"AWS_REGION{text}") == {"AWS_REGION": value}


@pytest.mark.parametrize(
    ("text", "value"),
    [("run#1.err", "run"), ("'run#1.err'", "run#1.err"), (r"run\#1.err # x", "run#1.err")],
)
def test_a_hash_in_a_directive_starts_a_comment_as_in_slurm(text: str, value: str) -> None:
    """See `get_argument` in Slurm's src/sbatch/opt.c."""
    warnings: list[str] = []
    [term] = read_directives(f"#SBATCH --error={text}\n", "job.sh", warnings)
    assert (term.value, bool(warnings)) == (value, value == "run")


def test_a_secret_from_notepad_is_a_clean_variable() -> None:
    assert to_variable(b"\xef\xbb\xbfhunter2\r\n") == "hunter2"
