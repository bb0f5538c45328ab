"""Data or a variable that a job's code names is never silently missing, nor sent unasked."""

import io
import json
import os
import shlex
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.submission import prepare_submission
from tests.harness.clients.upload_sink import UploadSink
from trimast.jobs.api import JobApi
from trimast.jobs.environments.summary import Summary
from trimast.jobs.needs.answers import Undecided
from trimast.jobs.receipts import RECEIPT, Copy
from trimast.model.jobs.context import CONTEXT_VARIABLE

URL = "postgres://ada:hunter2@db/study"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "lab"
    files = {".gitignore": "data/\nresults\n*.pt\n", ".git/HEAD": "", "model.pt": "w"}
    write_files(root, files | {"data/a.csv": "40", "data/raw/b.csv": "2", "results/old": "1"})
    monkeypatch.chdir(root)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("SEED", "7")
    monkeypatch.setenv("DATABASE_URL", URL)
    return root


def prepare(line: str, files: dict[str, str]) -> tuple[dict[str, Any], Summary]:
    write_files(Path.cwd(), files)
    job = prepare_submission("--requirements=none", *shlex.split(line), is_local=False).job
    return JobApi(UploadSink()).prepare(job)


def list_sent(line: str, files: dict[str, str]) -> list[str]:
    names = (file.name for file in prepare(line, files)[1].files)
    return [name for name in names if name != ".gitignore" and name not in files]


def find_subjects(line: str, files: dict[str, str]) -> list[str]:
    try:
        prepare(line, files)
    except Undecided as error:
        listing = str(error).partition("machine: ")[2].partition(". To send")[0]
        return [entry.partition(", in ")[0] for entry in listing.split("; ")]
    return []


def run_code(name: str) -> str:
    return f"-- {'Rscript' if name.endswith('.R') else 'python3' if '.py' in name else 'sh'} {name}"


@pytest.mark.parametrize(
    ("name", "code", "subject"),
    [
        ("a.py", "glob.glob('data/*.csv')", "data"),
        ("a.py", "glob.glob('**/*.csv', recursive=True)", "data"),
        ("a.py", "Path('.').rglob('*.csv')", "data"),
        ("a.py", "Path().rglob('*.csv')", "data"),
        ("a.py", "Path('data').glob('*.csv')", "data"),
        ("a.py", "Path(__file__).parent / 'data' / 'raw'", "data/raw"),
        ("a.py", "os.path.join(ROOT, 'data', split, 'b.csv')", "data"),
        ("a.py", "open(f'{root}/data/{name}.csv')", "data"),
        ("a.py", "open(ROOT + '/data/' + name)", "data"),
        ("a.py", "open('data/%s.csv' % name)", "data"),
        ("a.py", "print(sum(map(int, os.listdir('./data'))))", "data"),
        ("a.py", "print(f\"{len(glob('data/*'))} files\")", "data"),
        ("a.py", "if os.path.exists('model.pt'): pass", "model.pt"),
        ("a.py", "add_argument('--input', default='data', help='the input')", "data"),
        ("a.py", "os.environ.get('INPUT', 'data')", "data"),
        ("a.py", "os.system('cat data/a.csv | wc -l')", "data/a.csv"),
        ("a.py", "duckdb.sql('''select * from 'data/*.csv' ''')", "data"),
        ("a.py", "for _, _, names in os.walk('.'):\n  [n.endswith('.csv') for n in names]", "data"),
        ("a.py", "[name for name in os.listdir() if name.endswith('.pt')]", "model.pt"),
        ("a.sh", "cat data/*.csv > total", "data"),
        ("a.sh", 'ls "$(dirname "$0")/data"', "data"),
        ("a.sh", "find . -type f -name '*.csv'", "data"),
        ("a.sh", "find . -name '*.csv'", "data"),
        ("a.sh", 'for f in "$ROOT"/data/*; do :; done', "data"),
        ("a.sh", "ls ${INPUT:-data}", "data"),
        ("a.sh", 'echo "$(cat data/a.csv)"', "data/a.csv"),
        ("a.R", 'list.files("data", pattern = "csv$")', "data"),
        ("a.R", 'list.files(pattern = "\\\\.csv$", recursive = TRUE)', "data"),
        ("a.R", 'write.csv(read.csv(file.path("data", "a.csv")), "results/x")', "data/a.csv"),
        ("a.R", 'read.csv(paste0("data/", name, ".csv"))', "data"),
        ("a.py", "os.environ['DATABASE_URL']", "$DATABASE_URL"),
    ],
)
def test_what_the_code_names_needs_a_decision(name: str, code: str, subject: str) -> None:
    assert find_subjects(run_code(name), {name: code}) == [subject]


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("a.py", '"""Reads data/a.csv."""\n# open("data/a.csv")'),
        ("a.py", "row['data'], {'data': 1}, row.get('data'), kind == 'data'"),
        ("a.py", "print('results'); add_argument('-x', help='as in data/a.csv')"),
        ("a.py", "os.makedirs('results'); open('results/old', 'w'); torch.save(m, 'model.pt')"),
        ("a.py", "frame.to_csv(os.path.join('results', 'old')); Path('results').mkdir()"),
        ("a.py", "re.compile('[a-z]*')"),
        ("a.py", "glob('*.txt'), open('data/absent.txt'), f'{name}s'"),
        ("a.py", "os.environ['DATABASE_URL'] = 'sqlite://'"),
        ("a.sh", "mkdir -p results; echo reading data\ndate > results/old # data"),
        ("a.sh", 'if [ ! -d "./results" ]; then\n  mkdir ./results\nfi'),
        ("a.sh", "DATABASE_URL=sqlite://; psql $DATABASE_URL"),
        ("a.R", 'ggsave("results/old"); frame$DATABASE_URL'),
    ],
)
def test_what_the_code_does_not_read_needs_none(name: str, code: str) -> None:
    assert list_sent(run_code(name), {name: code, "other.py": "open('data/a.csv')"}) == []


NOTEBOOK = json.dumps({"cells": [{"cell_type": "code", "source": ["os.listdir('data')"]}]})


@pytest.mark.parametrize(
    ("line", "files"),
    [
        ("a.py", {"a.py": "from lib import io", "lib/io.py": "os.listdir('data')"}),
        ("-- python3 -m lab.fit", {"src/lab/fit.py": "from . import b", "src/lab/b.py": "'data'"}),
        ("a.py", {"a.py": "import_module(f'sets.{name}')", "sets/b.py": "ls('data')"}),
        ("a.py", {"a.py": "main(config_path='conf')", "conf/set/b.yaml": "root: data"}),
        ("-- python3 a.py b.yaml", {"a.py": "pass", "b.yaml": "results: 1\nroot: ./data"}),
        ("-- python3 a.py --input=data", {"a.py": "pass"}),
        ("-- sh -c 'cat data/*'", {}),
        ("a.sh", {"a.sh": "#!/bin/sh\n#SBATCH -c 1\nRscript b.R", "b.R": "dir('data')"}),
        ("-- make", {"Makefile": "all:\n\t./fit", "fit": "#!/bin/sh\nls data"}),
        ("-- papermill a.ipynb", {"a.ipynb": NOTEBOOK}),
        ("-- fit", {"pyproject.toml": '[project.scripts]\nfit = "b:main"', "b.py": "ls('data')"}),
    ],
)
def test_the_code_is_followed_from_the_command(line: str, files: dict[str, str]) -> None:
    assert find_subjects(line, files) == ["data"]


def test_a_directory_is_not_the_program_of_its_name() -> None:
    files = {"Makefile": "all:\n\tls data"}
    assert find_subjects("-- ls /opt/make/bin", files) == []
    assert find_subjects("-- /usr/bin/make", files) == ["data"]


TOTAL = {"a.py": "glob('data/*.csv')"}


def test_the_error_has_both_remedies() -> None:
    with pytest.raises(Undecided) as raised:
        prepare("a.py", TOTAL)
    for remedy in ("--file data", "--exclude data", ".trimast-answers", "send data", "omit data"):
        assert remedy in str(raised.value)


@pytest.mark.parametrize(
    ("options", "answers", "sent"),
    [
        ("--file data", "", ["data/a.csv", "data/raw/b.csv"]),
        ("--exclude data", "", []),
        ("--outputs data", "", []),
        ("--checkpoint data", "", []),
        ("--cwd .", "", []),
        ("", "send data/\r\nsend model.pt", ["data/a.csv", "data/raw/b.csv"]),
        ("", "# Patients.\nomit data", []),
        ("", "send data\nomit data/raw", ["data/a.csv"]),
        ("", "omit data\nsend data/raw", ["data/raw/b.csv"]),
    ],
)
def test_a_remedy_settles_the_question(options: str, answers: str, sent: list[str]) -> None:
    assert list_sent(f"{options} a.py", TOTAL | {".trimast-answers": answers}) == sent


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_terminal_gets_one_question_once(monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"a.py": "ls('data'), ls('results'), os.getenv('DATABASE_URL')"}
    monkeypatch.setattr(sys, "stdin", Terminal("what?\n1 3\n"))
    monkeypatch.setattr(sys, "stderr", Terminal())
    for _ in range(2):
        assert list_sent("a.py", files) == ["data/a.csv", "data/raw/b.csv"]
    assert prepare("a.py", files)[0]["env"]["DATABASE_URL"] == URL
    assert Path(".trimast-answers").read_text() == "send data\nomit results\nsend $DATABASE_URL\n"


def test_data_outside_a_project_and_behind_a_link_is_found(project: Path) -> None:
    (project / "data").rename(project.parent / "disk")
    (project / "data").symlink_to(project.parent / "disk")
    assert find_subjects("a.py", TOTAL) == ["data"]
    (project / ".git").rename(project.parent / "old")
    assert find_subjects("a.py", TOTAL) == ["data"]


def test_fetched_results_and_caches_need_no_decision(project: Path) -> None:
    copy = Copy("job", 0, True, 1, (project / "results/old").stat().st_mtime_ns)
    (project / "results" / RECEIPT).write_text(json.dumps({"old": copy}))
    files = {"a.py": "ls('results'), ls('data')", "data/CACHEDIR.TAG": ""}
    assert find_subjects("a.py", files) == []


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("a.py", "os.environ.get('SEED', 0)"),
        ("a.py", 'int(os.getenv(\n    "SEED", "0"))'),
        ("a.py", "if 'SEED' in environ: pass"),
        ("a.py", "environ['SEED'] == '1'"),
        ("a.R", 'Sys.getenv("SEED", unset = "0")'),
        ("a.sh", "echo ${SEED:-10}"),
        ("a.sh", "SEED=${SEED:-10}"),
        ("a.sh", 'if [ -z "$SEED" ]; then SEED=1; fi'),
        ("a.sh", "false && SEED=1; echo ${SEED:-2}"),
        ("a.py", "env = os.environ; env.get('SEED')"),
        ("a.sh", "echo $((SEED + 1))"),
        ("a.sh", "#!/bin/sh\n#SBATCH -c 1\necho ${SEED:-10}"),
    ],
)
def test_a_short_variable_travels(name: str, code: str) -> None:
    assert prepare(run_code(name), {name: code})[0]["env"]["SEED"] == "7"


@pytest.mark.parametrize(
    ("options", "name", "has_notice"),
    [
        ("", "CUDA_VISIBLE_DEVICES", False),
        ("", "https_proxy", False),
        ("", "SLURM_JOB_ID", False),
        ("", "HF_TOKEN", True),
        ("", "PGPASSWORD", True),
        ("--clean", "SEED", False),
        ("--service", "SEED", True),
    ],
)
def test_other_variables_stay(
    monkeypatch: pytest.MonkeyPatch, options: str, name: str, has_notice: bool
) -> None:
    monkeypatch.setenv(name, "1")
    body, summary = prepare(f"{options} a.py", {"a.py": f"os.getenv('{name}')"})
    assert body.get("env", {}).keys() <= {CONTEXT_VARIABLE}
    assert any(name in notice for notice in summary.notices) == has_notice


KEYS = (
    *("credentials.json", "service-account.json", ".streamlit/secrets.toml", "kubeconfig"),
    *(".docker/config.json", "infra/terraform.tfstate", ".Renviron", ".vault-token", ".env"),
)


@pytest.mark.parametrize("options", ["", "--file .", "--project none --file ."])
def test_keys_stay_at_home(project: Path, options: str) -> None:
    write_files(project, dict.fromkeys(KEYS, "key"))
    os.symlink(".env", "settings")
    sent = prepare(f"{options} -- true", {})[1].files
    assert {file.name for file in sent if file.size}.isdisjoint([*KEYS, ".git/HEAD", "settings"])


def test_a_key_travels_under_its_own_name(project: Path) -> None:
    write_files(project, {".env": "key", ".ssh/id_rsa": "key"})
    assert list_sent("--file .env --file .ssh -- true", {}) == [".env", ".ssh/id_rsa"]


def test_the_code_in_a_shared_directory_gets_its_variables() -> None:
    body, _ = prepare("--cwd shared -- python3 a.py", {"shared/a.py": "os.getenv('SEED')"})
    assert body["env"]["SEED"] == "7"


def test_a_slurm_script_gets_only_what_it_exports() -> None:
    script = "#!/bin/sh\n#SBATCH --export=NONE\necho $SEED"
    assert "SEED" not in prepare("a.sh", {"a.sh": script})[0]["env"]


@pytest.mark.parametrize("line", ["echo data", "mkdir results", "data --version", "true"])
def test_a_command_that_reads_nothing_needs_no_decision(line: str) -> None:
    assert find_subjects(f"-- {line}", {}) == []


def test_data_beside_the_project_needs_a_decision(project: Path) -> None:
    write_files(project.parent, {"raw/a.csv": "1", "data/a.csv": "1"})
    files = {"a.py": "glob('../raw/*.csv')"}
    with pytest.raises(Undecided, match=r"--project \.\. .*`omit \.\./raw`"):
        prepare("a.py", files)
    assert "raw/a.csv" in list_sent("--project .. a.py", files)
    assert list_sent("a.py", files | {".trimast-answers": "omit ../raw"}) == []
    assert find_subjects("src/b.py", {"src/b.py": "ls('../data'), ls('../..')"}) == ["data"]
