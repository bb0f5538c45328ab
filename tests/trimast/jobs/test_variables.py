"""A batch job gets the variables of its user, and nobody else does."""

import os
import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.job_output import run
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.master.cipher import CIPHER
from trimast.jobs.variables import describes_machine, is_credential
from trimast.master.auth.secret_cipher import NoSecretsKey
from trimast.master.registry.snapshot import capture
from trimast.model.agent_link import RunTask

VALUE = "a-value-of-the-user"


@pytest.fixture(autouse=True)
def shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "lab").mkdir()
    monkeypatch.chdir(tmp_path / "lab")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("MODEL", VALUE)


def submit(served: ServedCluster, line: str = "-- true") -> Any:
    result = run("submit", f"--master={served.address}", *shlex.split(line))
    served.core.wait(100)
    return result


def find_order(served: ServedCluster) -> RunTask:
    order = CIPHER.decrypt_order(served.core.started[-1])
    assert isinstance(order, RunTask)
    return order


def list_variables(served: ServedCluster) -> dict[str, str]:
    return dict(find_order(served).task.command.environment)


@pytest.mark.parametrize(
    "assignment",
    [
        *("EPOCHS=50", "TEMP=0.2", "JAX_ENABLE_X64=1", "TMP=7", "RANK=8", "HOST=db.example.org"),
        *("CUDA_LAUNCH_BLOCKING=1", "DATA_DIR=/shared/data", "ENV=production", "TERM=2024"),
        *("MAX_TOKENS=512", "TOKENIZERS_PARALLELISM=false", "SORT_KEY=name", "NUM_PASS=3"),
        *("EOS_TOKEN=<|end|>", "DB=postgres://ada@db/study", "MODEL=sk-learn-baseline-for-tables"),
        *("MAX_TOKEN=4096", "PAD_TOKEN=50256", "CLS_TOKEN=[CLS]", "URL=http://h:8000/a@b"),
        *("BYPASS=cache", "S3_KEY=data/2024/train/part0001.csv"),
    ],
)
def test_a_setting_travels(assignment: str) -> None:
    assert not describes_machine(*assignment.split("="))
    assert not is_credential(*assignment.split("="))


@pytest.mark.parametrize(
    "assignment",
    [
        *("PATH=/bin", "HOME=/home/ada", "TEMP=/tmp", "USER=ada", "CUDA_VISIBLE_DEVICES=0"),
        *("https_proxy=http://proxy", "SLURM_JOB_ID=7", "LD_PRELOAD=a.so", "OMP_NUM_THREADS=8"),
        *("SSH_AUTH_SOCK=/s", "TERM=xterm", "PROJ_LIB=/opt/lab/share", f"HOST={os.uname()[1]}"),
    ],
)
def test_a_variable_of_the_machine_stays(monkeypatch: pytest.MonkeyPatch, assignment: str) -> None:
    monkeypatch.setenv("CONDA_PREFIX", "/opt/lab")
    assert describes_machine(*assignment.split("="))


@pytest.mark.parametrize(
    "assignment",
    [
        *("HF_TOKEN=abc", "PGPASSWORD=1234", "DB_PASS=hunter", "WANDB_API_KEY=abc"),
        *("AWS_ACCESS_KEY_ID=ABCD", "SIGNING_KEY=0123456789abcdef0123", "CLIENT_SECRET=x"),
        *("DB=postgres://ada:hunter2@db/study", "DB=host=db password=x", "GH=ghp_" + "A1" * 18),
        *("SSHPASS=x", "DBPASS=x", "DB_PASSWORD=[x7!kq]", "BW_SESSION=x", "AUTHORIZATION=x"),
        *("AZURE_STORAGE_KEY=x", "BLOB_KEY=ab/cd+efgh/ijkl12/mnopqrs/tuv==", "API_TOKEN=123456"),
        *("DB=postgres://ada:a/b@db/study", "DB=redis://:1234@db", "DB=Server=h;Password = x"),
        *(f"REPO=https://{'a1' * 16}@example.org/a", "DATA=https://example.org/a?v=1&sig=abcdefgh"),
        *("STORE=AccountName=a;AccountKey=x", 'CONFIG={"password": "x"}', "HEADERS=api-key=x"),
        *("HEADER=Authorization: Basic eA==", "JWT=eyJhbGci.eyJzdWIi.x", "MAPS=AIza" + "a" * 35),
        "NOTIFY=https://hooks.slack.com/services/T0/B0/x",
    ],
)
def test_a_credential_is_recognized(assignment: str) -> None:
    assert is_credential(*assignment.split("=", 1))


def test_a_credential_stays_with_a_notice_until_it_is_named(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HF_TOKEN", "abc")
    assert "credentials stay here: HF_TOKEN" in submit(served).stderr
    assert list_variables(served)["MODEL"] == VALUE
    assert "HF_TOKEN" not in list_variables(served)
    Path(".trimast-answers").write_text("send $HF_TOKEN\nomit $MODEL")
    assert "credentials" not in submit(served).stderr
    assert list_variables(served)["HF_TOKEN"] == "abc"
    assert "MODEL" not in list_variables(served)


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("--cwd . -- true", VALUE),
        ("--count 2 -- true", VALUE),
        ("--env MODEL=own -- true", "own"),
        ("--grid MODEL=own -- echo {MODEL}", "own"),
        ("--export ALL --wrap true", VALUE),
        ("--export NONE --wrap true", None),
        ("--clean -- true", None),
        ("--service -- true", None),
        ("--image alpine -- true", None),
    ],
)
def test_only_a_batch_job_inherits(served: ServedCluster, line: str, value: str | None) -> None:
    assert submit(served, line).exit_code == 0
    assert list_variables(served).get("MODEL") == value
    assert VALUE not in repr(capture(served.core.registry))
    assert VALUE not in submit(served, f"--dry-run {line}").output


def test_a_service_gets_the_variable_of_an_answer(served: ServedCluster) -> None:
    Path(".trimast-answers").write_text("send $MODEL")
    submit(served, "--service -- true")
    assert list_variables(served)["MODEL"] == VALUE


def test_a_set_is_stored_once_and_only_while_a_job_has_it(served: ServedCluster) -> None:
    sets = served.core.registry.jobs.variables.sets
    for name in ("a", "b"):
        submit(served, f"--name {name} -- true")
    assert "MODEL" in find_order(served).options.secret_variables
    for name in ("a", "b"):
        assert len(sets) == 1
        served.finish(f"{name}.0.0")
        assert run("forget", name).exit_code == 0
    assert not sets
    assert not served.core.registry.jobs.count_bytes()


def test_users_do_not_share_a_digest() -> None:
    digests = {CIPHER.encrypt_variables(user, {"A": "1"}).digest for user in ("ada", "ada", "ben")}
    assert len(digests) == 2


def test_a_namesake_with_other_variables_names_them(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    submit(served, "--name fit -- true")
    monkeypatch.setenv("TERM", "another")
    assert "nothing has changed" in submit(served, "--name fit -- true").stderr
    monkeypatch.setenv("MODEL", "another")
    result = submit(served, "--name fit -- true")
    assert result.exit_code
    assert "other values of MODEL, so" in result.stderr
    assert "--clean" in result.stderr
    assert VALUE not in result.stderr


def test_without_a_key_nothing_travels(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise NoSecretsKey("the masters have no key for secrets")

    monkeypatch.setattr(CIPHER, "encrypt_variables", refuse)
    assert "the job gets none of your variables" in submit(served).stderr
    assert "MODEL" not in list_variables(served)


def test_an_environment_that_is_too_large_is_refused(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TABLE", "x" * 125_000)
    assert "unset the largest, which is TABLE" in submit(served).stderr
