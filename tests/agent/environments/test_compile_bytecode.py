"""The program with which builds compile modules."""

import marshal
import subprocess
import sys
from pathlib import Path

from tests.harness.clients.python_projects import write_files
from trimast.agent.environments import compile_bytecode


def test_imports_accept_the_bytecode_of_an_earlier_build(tmp_path: Path) -> None:
    cache = tmp_path / "cache"

    def build(name: str, source: str) -> str:
        root = tmp_path / name
        write_files(root, {"module.py": source, "template.py": "{% invalid %}"})
        subprocess.run([sys.executable, compile_bytecode.__file__, root, cache, "2"], check=True)
        return subprocess.check_output([sys.executable, "-c", "import module"], cwd=root, text=True)

    assert build("first", "print(1)") == "1\n"
    [entry] = cache.glob("*/*")
    probe = "import sys; print(sys._getframe().f_code.co_filename)"
    entry.write_bytes(marshal.dumps(compile(probe, "elsewhere", "exec")))
    assert build("second", "print(1)") == f"{tmp_path}/second/module.py\n"
    assert build("third", "print(2)") == "2\n"


def test_the_tests_of_packages_are_left_out(tmp_path: Path) -> None:
    write_files(tmp_path / "root", {"numbers/tests/test_sum.py": "", "numbers/testing/sum.py": ""})
    assert compile_bytecode.list_modules(str(tmp_path)) == [
        f"{tmp_path}/root/numbers/testing/sum.py"
    ]
