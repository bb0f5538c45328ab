"""Puts all packages into `trimast` when a wheel is built.

Another distribution may install a package that is also called `protos` or `agent`. So `master/` is
installed as `trimast.master`, and the imports change with it. In a checkout, and in an editable
installation, everything stays where it is: see docs/decisions/0020-packages-with-common-names.md.

The exception is `trimast/plugins/`. Some tools find their plugins by listing top-level packages, so
each package in that directory is installed at the top level.
"""

import re
import shutil
import sys
from pathlib import Path
from typing import Any, Final

from setuptools import find_namespace_packages, find_packages, setup
from setuptools.command.build_py import build_py

MOVED: Final = ("agent", "master", "protos", "replication")
PLUGINS: Final = Path("trimast/plugins")
_NAMES: Final = rf"(?:{'|'.join(MOVED)})(?:\.\w+)*"
_IMPORTED: Final = re.compile(rf"^(\s*(?:from|import) )(?={_NAMES}(?: import | as |$))", re.M)
_GENERATED: Final = re.compile(r"(?<=')(?=protos(?:\.\w+)+_pb2')")
"""The name of its own module in code that protoc has generated."""


class MoveAll(build_py):
    def run(self) -> None:
        # Modules of an earlier build would be installed, too.
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()

    def copy_file(self, infile: Any, outfile: Any, *more: Any, **options: Any) -> Any:
        copied = super().copy_file(infile, outfile, *more, **options)
        path = Path(outfile)
        if path.suffix in {".py", ".pyi"}:
            path.write_text(moved(path.read_text(encoding="utf-8")), encoding="utf-8")
        return copied


def moved(source: str) -> str:
    return _GENERATED.sub("trimast.", _IMPORTED.sub(r"\1trimast.", source))


class AddPluginPath(build_py):
    """Puts PLUGINS on `sys.path`: the hook of an editable installation cannot list packages."""

    def run(self) -> None:
        super().run()
        install: Any = self.get_finalized_command("install")
        path = Path(install.install_lib, "trimast-plugins.pth")
        path.write_text(f"{PLUGINS.absolute()}\n", encoding="utf-8")


if __name__ == "__main__":
    own = find_packages(include=["trimast*"])
    others = find_packages(include=[f"{name}*" for name in MOVED])
    if "editable_wheel" in sys.argv:
        setup(packages=own + others, cmdclass={"build_py": AddPluginPath})
    else:
        plugins = find_namespace_packages(str(PLUGINS), exclude=["*__pycache__"])
        setup(
            packages=[*own, *(f"trimast.{name}" for name in others), *plugins],
            package_dir={f"trimast.{name}": name for name in MOVED}
            | {name: str(PLUGINS / name) for name in plugins if "." not in name},
            cmdclass={"build_py": MoveAll},
        )
